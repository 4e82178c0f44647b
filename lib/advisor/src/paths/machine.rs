// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What this machine's files show about a path: the code below it, and whose it is. It may be another machine than the one
//! whose events are read, and then shows nothing.

use std::{
    cell::RefCell,
    collections::{BTreeSet, HashMap},
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::Path,
    rc::Rc,
};

use dsp_schema::policy::FilePath;

use super::idioms::{IDIOMS, Names};
use crate::file_scan::{FileScan, path_of};

/// The code at or below a path.
#[derive(Default)]
pub(super) struct Code {
    /// The programs, libraries and trees of code.
    pub(super) paths: BTreeSet<FilePath>,
    /// Why there may be more.
    pub(super) gap: Option<String>,
}

/// The files under a root directory.
pub(crate) struct Machine<'s> {
    scan: &'s FileScan,
    code: RefCell<HashMap<FilePath, Rc<Code>>>,
    owners: RefCell<HashMap<FilePath, Option<u32>>>,
    users: RefCell<HashMap<FilePath, usize>>,
    marked: RefCell<HashMap<(FilePath, *const Names), bool>>,
}

impl<'s> Machine<'s> {
    pub(crate) fn new(scan: &'s FileScan) -> Self {
        Self {
            scan,
            code: RefCell::default(),
            owners: RefCell::default(),
            users: RefCell::default(),
            marked: RefCell::default(),
        }
    }

    /// The uid that owns a file; `None` if the machine lacks it.
    pub(super) fn owner(&self, path: &FilePath) -> Option<u32> {
        let look = || Some(self.scan.metadata(&path_of(path.as_bytes()))?.uid());
        *self
            .owners
            .borrow_mut()
            .entry(path.clone())
            .or_insert_with(look)
    }

    /// Whether a directory holds those of several users other than root.
    pub(super) fn has_several_users(&self, path: &FilePath) -> bool {
        let count = || {
            self.scan
                .owners_in(&path_of(path.as_bytes()))
                .range(1..)
                .count()
        };
        *self
            .users
            .borrow_mut()
            .entry(path.clone())
            .or_insert_with(count)
            > 1
    }

    /// Whether a directory has a file with one of these names.
    pub(super) fn has_marker(&self, directory: &FilePath, markers: &'static Names) -> bool {
        let look = || {
            let directory = path_of(directory.as_bytes());
            let has = |name: &str| self.scan.metadata(&directory.join(name)).is_some();
            has("") && markers.iter().any(has)
        };
        let key = (directory.clone(), std::ptr::from_ref(markers));
        *self.marked.borrow_mut().entry(key).or_insert_with(look)
    }

    pub(super) fn code_in(&self, top: &FilePath) -> Rc<Code> {
        let mut known = self.code.borrow_mut();
        let found = known.entry(top.clone());
        Rc::clone(found.or_insert_with(|| Rc::new(self.search(top))))
    }

    fn search(&self, top: &FilePath) -> Code {
        let mut paths = BTreeSet::new();
        let walked = self.scan.walk(&path_of(top.as_bytes()), |path, data| {
            let name = path.file_name().unwrap_or_default().as_bytes();
            let is_code = match data.is_file() {
                true => self.is_program(path, name, data.mode()),
                false => data.is_dir() && (IDIOMS.code.has(name) || IDIOMS.virtualenv.has(name)),
            };
            if is_code {
                paths.extend(FilePath::new(path.as_os_str().as_bytes()));
            }
        });
        Code {
            paths,
            gap: walked.err().map(|it| it.to_string()),
        }
    }

    /// Whether a file is a library, or can be executed. Many files have the permission for no reason.
    fn is_program(&self, path: &Path, name: &[u8], mode: u32) -> bool {
        let mut endings = name.split(|it| *it == b'.').skip(1);
        let is_library = endings.any(|it| it == b"so" || it == b"node");
        // git puts these into every repository.
        let is_executable = mode & 0o111 != 0 && !name.ends_with(b".sample");
        (is_library || is_executable)
            && matches!(
                self.scan.magic(path),
                Some([0x7f, b'E', b'L', b'F'] | [b'#', b'!', ..])
            )
    }
}
