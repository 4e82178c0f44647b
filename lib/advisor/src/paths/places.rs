// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lists the directories that a rule could name for a file, so that the rule lasts and keeps code and data apart.

use std::{
    cell::RefCell,
    collections::{BTreeSet, HashMap},
};

use dsp_schema::policy::FilePath;

use super::{
    directories::{
        application_directory, depth, file_name, is_named_like_a_secret, is_shared, own_directory,
        readable_directory,
    },
    idioms::IDIOMS,
    machine::Machine,
    varying::{Variation, is_temporary, variation},
};

/// What a write does to the file's directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    #[default]
    None,
    /// It makes or removes a directory in it.
    Directory,
    /// It makes or removes another file in it.
    File,
    HardLink,
    SymbolicLink,
    Rename,
}

/// How a file is used.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) change: Change,
    /// The PID of the process, or 0.
    pub(crate) pid: u32,
    /// Whether the process is one that replaces an application's code.
    pub(crate) is_deployer: bool,
    /// Whether other files show that the name is temporary.
    pub(crate) is_temporary: bool,
}

/// Why a directory could stand for a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// The names in it will change.
    Lasting,
    /// The same, unless its numbered entries are those of different customers.
    Numbered,
    /// The program will probably use other files in it.
    Likely,
}

/// What is known about where code lies.
pub(crate) struct Places<'m> {
    pub(super) machine: &'m Machine<'m>,
    /// The programs that are known to run, and the virtualenvs that some path has shown.
    code: BTreeSet<FilePath>,
    virtualenvs: BTreeSet<FilePath>,
    /// The results of [`Self::tree`] for directories.
    trees: RefCell<HashMap<FilePath, Option<FilePath>>>,
}

/// The paths of a set that are at or below a directory.
pub(super) fn within<'s>(
    set: &'s BTreeSet<FilePath>,
    top: &'s FilePath,
) -> impl Iterator<Item = &'s FilePath> {
    let alike = set
        .range(top..)
        .take_while(|it| it.as_bytes().starts_with(top.as_bytes()));
    alike.filter(move |it| it.is_within(top))
}

impl<'m> Places<'m> {
    /// `programs` are known to run, and `used` are other paths in use.
    pub(crate) fn new<'p>(
        machine: &'m Machine<'m>,
        programs: impl Iterator<Item = &'p FilePath>,
        used: impl Iterator<Item = &'p FilePath>,
    ) -> Self {
        let mut code = BTreeSet::from_iter(programs.cloned());
        let mut virtualenvs =
            BTreeSet::from_iter(code.iter().filter_map(|it| IDIOMS.virtualenv_of(it)));
        virtualenvs.extend(used.filter_map(|it| IDIOMS.virtualenv_of(it)));
        virtualenvs.retain(|it| !is_shared(it));
        code.extend(virtualenvs.iter().cloned());
        Self {
            machine,
            code,
            virtualenvs,
            trees: RefCell::default(),
        }
    }

    fn is_virtualenv(&self, path: &FilePath) -> bool {
        self.virtualenvs.contains(path)
            || IDIOMS.virtualenv.has(file_name(path))
            || self.machine.has_marker(path, &IDIOMS.virtualenv_marker)
    }

    /// The outermost tree of code that a path is in.
    pub(crate) fn tree(&self, path: &FilePath) -> Option<FilePath> {
        let directory = path.parent().filter(|_| depth(path) >= 2)?;
        let known = self.trees.borrow().get(&directory).cloned();
        let above = known.unwrap_or_else(|| {
            let tree = self.tree(&directory);
            self.trees.borrow_mut().insert(directory, tree.clone());
            tree
        });
        above.or_else(|| {
            let is_tree =
                !is_shared(path) && (IDIOMS.code.has(file_name(path)) || self.is_virtualenv(path));
            is_tree.then(|| path.clone())
        })
    }

    /// The tree whose code a write changes. People also keep data in a virtualenv's directory.
    pub(super) fn changed_tree(&self, path: &FilePath) -> Option<FilePath> {
        let tree = self.tree(path)?;
        let entry = path
            .ancestors()
            .find(|it| it.parent().as_ref() == Some(&tree));
        let is_data = entry.is_some_and(|it| !IDIOMS.virtualenv_parts.has(file_name(&it)));
        (!is_data || !self.is_virtualenv(&tree)).then_some(tree)
    }

    /// Whether a write is part of a deployment. The same programs also keep data and repositories.
    pub(super) fn is_deployment(path: &FilePath, usage: Usage) -> bool {
        let is_stored = IDIOMS
            .whole(path)
            .is_some_and(|it| file_name(&it) != ".git");
        usage.is_deployer
            && !is_stored
            && data_directories(path).next().is_none()
            && !path.is_within("/var/lib")
    }

    /// The code at or below a path.
    pub(super) fn code_in(&self, top: &FilePath) -> BTreeSet<FilePath> {
        let installed = self.machine.code_in(top);
        within(&self.code, top)
            .chain(&installed.paths)
            .cloned()
            .collect()
    }

    /// Whether a directory holds an application's source.
    pub(super) fn is_application(&self, directory: &FilePath) -> bool {
        self.machine
            .has_marker(directory, &IDIOMS.application_marker)
    }

    /// The outermost such directory, or checkout, that a path is in. People also keep their homes and /etc in git.
    fn application(&self, path: &FilePath) -> Option<FilePath> {
        let least = application_directory(path).map_or(2, |it| depth(&it));
        let above = path
            .ancestors()
            .skip(1)
            .filter(|it| depth(it) >= least && !is_shared(it));
        above
            .filter(|it| {
                self.is_application(it) || self.machine.has_marker(it, &IDIOMS.checkout_marker)
            })
            .last()
    }

    fn holds_code(&self, directory: &FilePath) -> bool {
        within(&self.code, directory).next().is_some()
            || self.is_application(directory)
            || !self.machine.code_in(directory).paths.is_empty()
    }

    /// The directories for a file that is written, the widest first.
    pub(crate) fn written(&self, path: &FilePath, usage: Usage) -> Vec<(FilePath, Need)> {
        let mut found = Vec::new();
        let parent = path.parent().filter(|_| usage.change != Change::None);
        if Self::is_deployment(path, usage) {
            let checkout = IDIOMS.whole(path).and_then(|it| it.parent());
            let known = self
                .changed_tree(path)
                .or(checkout)
                .or_else(|| self.application(path));
            let guessed = application_directory(path).filter(|_| known.is_none());
            found.extend(guessed.map(|it| (it, Need::Likely)));
            found.extend(
                known
                    .into_iter()
                    .chain(parent)
                    .map(|it| (it, Need::Lasting)),
            );
            return self.sorted(found);
        }
        if let Some(whole) = IDIOMS.whole(path).or_else(|| self.changed_tree(path)) {
            return vec![(whole, Need::Lasting)];
        }
        let is_directory = usage.change == Change::Directory;
        // In /srv, an application's code usually lies beside its data.
        let own = own_directory(path).map(|own| match path.ancestors().find(|it| depth(it) == 3) {
            Some(part) if own.is_within("/srv") && (part != *path || is_directory) => part,
            _ => own,
        });
        let is_temporary = usage.is_temporary || is_temporary(&file_name(path), usage.pid);
        // A zone may not make a link on a listed path.
        let needs_parent = is_temporary || usage.change == Change::SymbolicLink;
        found.extend(
            parent
                .clone()
                .filter(|_| needs_parent)
                .map(|it| (it, Need::Lasting)),
        );
        found.extend(lasting(path, usage.pid));
        let data = data_directories(path).find(|it| !self.is_application(it));
        // An application with a directory for its data has other things beside it, such as plugins.
        let likely = own.filter(|_| data.is_none()).into_iter().chain(parent);
        found.extend(data.map(|it| (it, Need::Numbered)));
        found.extend(
            likely
                .filter(|it| {
                    !is_shared(it)
                        && if it == path {
                            !is_temporary
                        } else {
                            !self.holds_code(it)
                        }
                })
                .map(|it| (it, Need::Likely)),
        );
        self.sorted(found)
    }

    /// The same for a file that a zone of this name reads. Only a strict zone needs rules for ordinary files.
    pub(crate) fn read(&self, path: &FilePath, zone: &str, pid: u32) -> Vec<(FilePath, Need)> {
        if let Some(whole) = IDIOMS.whole(path) {
            return vec![(whole, Need::Lasting)];
        }
        let mut found = Vec::from_iter(lasting(path, pid));
        found.extend(self.tree(path).map(|it| (it, Need::Lasting)));
        let data = data_directories(path).next();
        if IDIOMS.source.has(file_name(path)) && data.is_none() {
            found.extend(self.application(path).map(|it| (it, Need::Lasting)));
        }
        if !is_named_like_a_secret(path) {
            found.extend(data.map(|it| (it, Need::Numbered)));
            found.extend(own_directory(path).map(|it| (it, Need::Likely)));
        }
        found.extend(readable_directory(path, zone).map(|it| (it, Need::Likely)));
        self.sorted(found)
    }

    /// The path to list under `execute` for a program below a writable path.
    pub(crate) fn executed(&self, program: &FilePath, writable: &FilePath) -> FilePath {
        let lasting = lasting(program, 0)
            .map(|it| it.0)
            .find(|it| it.is_within(writable) && !is_shared(it));
        // A library that a program unpacks gets a new name at each start.
        let parent = program
            .parent()
            .filter(|it| it.is_within(writable) && it != writable);
        self.tree(program)
            .or(lasting)
            .or(parent)
            .unwrap_or_else(|| program.clone())
    }

    fn sorted(&self, mut found: Vec<(FilePath, Need)>) -> Vec<(FilePath, Need)> {
        found.retain(|(it, need)| {
            !is_shared(it) && (*need != Need::Numbered || !self.machine.has_several_users(it))
        });
        found.sort_by_key(|(it, _)| it.as_bytes().len());
        found
    }
}

/// The directories above the names of a path that vary, the outermost first.
pub(super) fn lasting(path: &FilePath, pid: u32) -> impl Iterator<Item = (FilePath, Need)> {
    // The kernel numbers its devices, and users have numbers.
    let is_fixed = ["/dev", "/run/user", "/sys"]
        .iter()
        .any(|it| path.is_within(it));
    let mut paths = Vec::from_iter(path.ancestors().filter(|_| !is_fixed));
    paths.reverse();
    let names = Vec::from_iter(paths.iter().map(file_name));
    // Stores spread their files over directories such as `a/ab`, or `ab/abcdef`.
    let is_short_hex =
        |it: &str| (1..=2).contains(&it.len()) && it.bytes().all(|it| it.is_ascii_hexdigit());
    (0..paths.len()).filter_map(move |at| {
        let is_spread = match &names[at..] {
            [name, next, _, ..] if is_short_hex(name) && is_short_hex(next) => true,
            [name, next, ..] => {
                is_short_hex(name) && next.len() > 8 && next.starts_with(name.as_str())
            }
            _ => false,
        };
        let need = match variation(&names[at], pid).or(is_spread.then_some(Variation::Number))? {
            // A site or a project can have a year in its name.
            Variation::Date
                if at + 1 == names.len() || !names[at].contains(char::is_alphabetic) =>
            {
                Need::Lasting
            }
            _ => Need::Numbered,
        };
        Some((paths[at].parent()?, need))
    })
}

/// The directories of data that a path is in, the outermost first. One near the root holds that of many applications.
fn data_directories(path: &FilePath) -> impl Iterator<Item = FilePath> {
    let is_system = ["/dev", "/etc", "/sys"].iter().any(|it| path.is_within(it));
    IDIOMS
        .data
        .on(path)
        .filter(move |it| depth(it) >= 3 && !is_shared(it) && !is_system)
}
