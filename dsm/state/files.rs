// SPDX-License-Identifier: GPL-2.0

//! The file rules of the active policy, and where they lie in PID 1's file systems (docs/internals/files.md).
//!
//! The module reads PID 1's mounts itself, so the rules hold without a manager. A new mount makes the [`View`] stale
//! before any process can reach it, and the next zone that accesses a file renews the view first. A successor derives all of
//! this from the policy, except for the last trusted targets of links.

pub(crate) mod lookup;

use crate::engine::files::{
    records, Memory, Note, PathBuf, Places, Position, Record, Resolver, Tree, ACCOUNTS,
};
use crate::engine::Policy;
use crate::sys::audit;
use crate::sys::files::{Dentry, Heap, Room};
use crate::sys::handover::{kind, Sink};
use crate::sys::mounts::{self, Table};
use crate::sys::net::Sleeper;
use crate::sys::sync::lock::{self, Guarded};
use crate::sys::sync::ptrmap::Held;
use crate::sys::sync::rcu::{RcuCell, Retired};
use crate::sys::task;
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::alloc::{KVVec, KVec};
use kernel::prelude::*;
use kernel::sync::Arc;
use lookup::{inspect, Targets};

/// How long a directory may be at either end of its rename, in nanoseconds. No hook reports the end.
const MOVE_TIME: u64 = 60_000_000_000;
/// Bytes of the records of such directories, beyond which the earlier ones are dropped.
const MAX_MOVES: usize = 8192;

/// What a policy says about files.
pub(crate) struct Rules {
    pub(crate) tree: Tree<Heap>,
    /// The version of the policy.
    pub(crate) version: u64,
    /// The listed paths, each followed by a zero byte.
    paths: KVVec<u8>,
}

/// The rules, and PID 1's mounts at one moment.
pub(crate) struct View {
    pub(crate) rules: Arc<Rules>,
    pub(crate) places: Places<Heap>,
    /// The records of the rules that have lost their files.
    lapses: KVVec<u8>,
    /// The value of [`MOUNT_CHANGES`] before the mounts were read.
    changes: u64,
}

/// What the next view is made of.
struct Source {
    rules: Arc<Rules>,
    /// Reports changes to the mounts.
    _watch: Table,
}

struct State {
    source: Option<Source>,
    /// The records of the listed paths and the home directories. Changing them also takes [`lock::LINKS`].
    links: KVVec<u8>,
    /// The records of the directories above mounts' roots that were renamed lately, and the time of the last.
    moves: (KVVec<u8>, u64),
    /// Earlier views. The worker frees them, so that no process waits for a grace period.
    retired: KVec<Retired<View>>,
}

static STATE: Guarded<lock::FILES, State> = Guarded::new(
    &lock::FILES,
    State {
        source: None,
        links: KVVec::new(),
        moves: (KVVec::new(), 0),
        retired: KVec::new(),
    },
);
static TARGETS: Guarded<lock::LINKS, Targets> = Guarded::new(&lock::LINKS, Targets::new());
static VIEW: RcuCell<View> = RcuCell::empty();
static MOUNT_CHANGES: AtomicU64 = AtomicU64::new(0);
/// Counts the events after which a listed path may lead through another symbolic link.
static LINK_CHANGES: AtomicU64 = AtomicU64::new(0);
/// Its value before the published links were resolved.
static LINKS_RESOLVED: AtomicU64 = AtomicU64::new(0);
/// Its value before the worker's last turn. An event is counted before it happens, so only the worker's delay outlasts it.
static LINKS_SETTLED: AtomicU64 = AtomicU64::new(0);

impl View {
    /// Whether the mounts are still those that it was made of.
    #[inline(always)]
    pub(crate) fn is_current(&self) -> bool {
        self.changes == MOUNT_CHANGES.load(Ordering::Acquire)
    }

    /// Where a file is; `None` if the kernel does not know its directory.
    pub(crate) fn locate<'r>(
        &'r self,
        file: Dentry<'_>,
        room: &'r mut Room,
        held: &Held<'_>,
    ) -> Option<Position<'r, Heap>> {
        let (device, words) = file.position(room, held)?;
        Some(
            self.places
                .at(&self.rules.tree, self.places.device(device), words),
        )
    }

    /// Whether a listed path may lead through a link that this view does not know: one that is being replaced, or one on a
    /// server.
    #[inline(always)]
    pub(crate) fn may_lack(&self, link: Dentry<'_>) -> bool {
        !self.rules.paths.is_empty()
            && (LINKS_SETTLED.load(Ordering::Relaxed) != LINK_CHANGES.load(Ordering::Relaxed)
                || !link.is_local())
    }
}

/// The latest view; `None` without a policy. Any context.
#[inline(always)]
pub(crate) fn view<'a>(held: &'a Held<'_>) -> Option<&'a View> {
    VIEW.get(held)
}

/// Calls `f` with the path of a file, if PID 1 can reach it in the latest view. Does not sleep.
#[inline(never)] // The path takes room on the stack.
pub(crate) fn with_path<R>(
    file: Dentry<'_>,
    held: &Held<'_>,
    f: impl FnOnce(&[u8]) -> R,
) -> Option<R> {
    let mut path = PathBuf::ROOT;
    write_path(view(held)?, file, &mut path, held).then(|| f(path.as_bytes()))
}

#[inline(never)] // So does the position.
fn write_path(view: &View, file: Dentry<'_>, path: &mut PathBuf, held: &Held<'_>) -> bool {
    view.locate(file, &mut Room::new(), held)
        .is_some_and(|at| at.write_path(path))
}

/// Makes the file rules of a policy the active ones, or changes nothing. Sleeps.
pub(crate) fn activate(policy: &Policy<'_>) -> Result {
    let mut paths = KVVec::new();
    for entry in policy.files().filter(|entry| !entry.path.is_empty()) {
        paths.extend_from_slice(entry.path, GFP_KERNEL)?;
        paths.push(0, GFP_KERNEL)?;
    }
    let (tree, version) = (Tree::new(policy).ok_or(ENOMEM)?, policy.meta().version());
    let rules = Arc::new(
        Rules {
            tree,
            version,
            paths,
        },
        GFP_KERNEL,
    )?;
    resolve(rules, &TARGETS.lock())
}

fn append(to: &mut KVVec<u8>, record: Record<'_>) -> Result {
    let len = to.len();
    record
        .write(|bytes| to.extend_from_slice(bytes, GFP_KERNEL))
        .inspect_err(|_| to.truncate(len))?;
    Ok(())
}

/// Resolves the links in the listed paths, and publishes a view with them.
fn resolve(rules: Arc<Rules>, targets: &Targets) -> Result {
    let changes = LINK_CHANGES.load(Ordering::Acquire);
    let mut earlier = KVVec::new();
    earlier.extend_from_slice(&STATE.lock().links, GFP_KERNEL)?;
    let links = read_links(&rules, targets, &earlier)?;
    let mut state = STATE.lock();
    let (view, watch) = read_mounts(&rules, &links, &state.moves.0)?;
    if !view.lapses.is_empty() && VIEW.with(|old| old.is_none_or(|old| *old.lapses != *view.lapses))
    {
        pr_warn!("a file rule cannot be followed to its files; run dsictl doctor\n");
    }
    (state.source, state.links) = (
        Some(Source {
            rules,
            _watch: watch,
        }),
        links,
    );
    state.publish(Some(view));
    targets.publish();
    LINKS_RESOLVED.store(changes, Ordering::Release);
    Ok(())
}

/// Calls `f` with paths on the heap.
fn with_scratch<const N: usize>(f: impl FnOnce(&mut [PathBuf; N]) -> Result) -> Result {
    f((&mut *scratch(N)?).try_into().map_err(|_| EINVAL)?)
}

/// Paths on the heap. Sleeps.
#[inline(never)] // The first takes room on the stack.
pub(crate) fn scratch(count: usize) -> Result<KVVec<PathBuf>> {
    Heap::filled(count, PathBuf::ROOT).ok_or(ENOMEM)
}

#[inline(never)]
fn read_links(rules: &Rules, targets: &Targets, earlier: &[u8]) -> Result<KVVec<u8>> {
    let (mut links, is_key) = (KVVec::new(), |it: &Record<'_>| it.note() == Note::Keys);
    let accounts = match rules
        .tree
        .confines()
        .then(|| task::with_init(|init| Table::of_file(init, ACCOUNTS))?.read())
    {
        Some(Err(error)) if error == ENOENT => Some(KVVec::new()),
        // A zone's root can make the open fail, with a lease.
        Some(Err(_)) if records(earlier).any(|it| is_key(&it)) => {
            records(earlier)
                .filter(is_key)
                .try_for_each(|it| append(&mut links, it))?;
            Some(KVVec::new())
        }
        accounts => accounts.transpose()?,
    };
    with_scratch(|scratch| {
        let inspect = |path: &PathBuf, buffer: &mut [u8]| {
            task::with_init(|init| inspect(init, path, buffer, Some(targets)))
        };
        let mut resolver = Resolver::new(&rules.tree, scratch, inspect, |record| {
            append(&mut links, record)
        });
        resolver.listed(
            rules
                .paths
                .split(|byte| *byte == 0)
                .filter(|path| !path.is_empty()),
            earlier,
        )?;
        accounts.map_or(Ok(()), |accounts| resolver.homes(&accounts))
    })?;
    Ok(links)
}

#[inline(never)]
fn read_layers(rules: &Rules, table: &[u8], links: &[u8]) -> Result<KVVec<u8>> {
    let mut layers = KVVec::new();
    with_scratch(|scratch| {
        let inspect = |path: &PathBuf, buffer: &mut [u8]| {
            task::with_init(|init| inspect(init, path, buffer, None))
        };
        let mut resolver = Resolver::new(&rules.tree, scratch, inspect, |record| {
            append(&mut layers, record)
        });
        with_scratch(|more| resolver.layers(table, links, more))
    })?;
    Ok(layers)
}

/// Makes a view of the present mounts. It takes no lock of any file.
fn read_mounts(rules: &Arc<Rules>, links: &[u8], moves: &[u8]) -> Result<(KBox<View>, Table)> {
    let mut watch = task::with_init(|init| Table::open(init, true))?;
    let changes = MOUNT_CHANGES.load(Ordering::Acquire);
    let table = watch.read()?;
    let (layers, mut lapses) = (read_layers(rules, &table, links)?, KVVec::new());
    let found = records(links).chain(records(&layers)).chain(records(moves));
    found
        .clone()
        .filter(|it| it.note().is_lapse())
        .try_for_each(|it| append(&mut lapses, it))?;
    let places = Places::of(&rules.tree, &table, found).ok_or(ENOMEM)?;
    Ok((
        KBox::new(
            View {
                rules: rules.clone(),
                places,
                lapses,
                changes,
            },
            GFP_KERNEL,
        )?,
        watch,
    ))
}

/// Copies as many records of the rules that have lost their files as fit, and returns their length. Any context.
pub(crate) fn lapses(buffer: &mut [u8]) -> usize {
    VIEW.with(|view| {
        let lapses = view.map_or(&[][..], |view| &view.lapses);
        let ends = lapses
            .iter()
            .take(buffer.len())
            .enumerate()
            .filter(|(_, byte)| **byte == 0);
        let len = ends.skip(2).step_by(3).last().map_or(0, |(at, _)| at + 1);
        buffer
            .iter_mut()
            .zip(lapses)
            .for_each(|(to, from)| *to = *from);
        len
    })
}

impl State {
    fn publish(&mut self, view: Option<KBox<View>>) {
        if let Some(old) = VIEW.swap(view) {
            // Without memory it is freed here.
            let _ = self.retired.push(old, GFP_KERNEL);
        }
    }
}

/// Renews the view if the mounts have changed. Afterwards it has every mount that the caller has reached. The caller may
/// hold locks of files. Sleeps.
#[cold]
pub(crate) fn renew(_inside: &Sleeper) -> Result {
    let mut state = STATE.lock();
    let State {
        source,
        links,
        moves,
        ..
    } = &mut *state;
    let (Some(source), false) = (source, VIEW.with(|view| view.is_some_and(View::is_current)))
    else {
        return Ok(());
    };
    let (view, watch) = read_mounts(&source.rules, links, &moves.0)?;
    source._watch = watch;
    state.publish(Some(view));
    Ok(())
}

/// PID 1's mounts are changing. Any context.
pub(crate) fn mounts_changed() {
    MOUNT_CHANGES.fetch_add(1, Ordering::AcqRel);
    links_changed();
}

/// A directory above the root of a mount is about to be renamed. The caller may hold locks of files. Sleeps.
pub(crate) fn moving(record: Record<'_>, _inside: &Sleeper) -> Result {
    let mut state = STATE.lock();
    if state.moves.0.len() > MAX_MOVES {
        state.moves.0 = KVVec::new();
    }
    append(&mut state.moves.0, record)?;
    state.moves.1 = audit::now();
    mounts_changed();
    Ok(())
}

/// A process follows a link on a listed path that is not [seen](lookup::is_seen). It holds no lock of a file. Sleeps.
pub(crate) fn learn(version: u64, target: &[u8], _inside: &Sleeper) {
    let mut targets = TARGETS.lock();
    if !lookup::is_seen(version) && targets.add(version, target).is_ok() {
        resolve_again(&targets);
    }
}

/// A listed path may now lead through another symbolic link. Any context.
pub(crate) fn links_changed() {
    LINK_CHANGES.fetch_add(1, Ordering::Release);
    mounts::update_soon();
}

/// Resolves the links again if they may have changed, as when systemd has just linked a unit's state directory. The caller
/// holds no lock of a file. Sleeps.
pub(crate) fn settle_links(_inside: &Sleeper) {
    if LINKS_RESOLVED.load(Ordering::Acquire) != LINK_CHANGES.load(Ordering::Acquire) {
        resolve_again(&TARGETS.lock());
    }
}

fn resolve_again(targets: &Targets) {
    let rules = STATE
        .lock()
        .source
        .as_ref()
        .map(|source| source.rules.clone());
    if let Some(Err(error)) = rules.map(|rules| resolve(rules, targets)) {
        pr_warn!(
            "cannot read the mounts for the file rules (error {}); retrying\n",
            -error.to_errno()
        );
    }
}

/// The worker's turn: renews everything, and frees earlier views. Sleeps.
pub(crate) fn update() {
    let changes = LINK_CHANGES.load(Ordering::Acquire);
    let mut state = STATE.lock();
    if audit::now().saturating_sub(state.moves.1) > MOVE_TIME {
        state.moves.0 = KVVec::new();
    }
    drop(state);
    resolve_again(&TARGETS.lock());
    LINKS_SETTLED.store(changes, Ordering::Relaxed);
    free_retired();
}

fn free_retired() {
    let retired = core::mem::take(&mut STATE.lock().retired);
    Retired::free_all(retired);
}

/// Passes the links on, before the policy.
pub(crate) fn export(sink: &mut Sink) {
    sink.put(kind::LINKS, &[], &STATE.lock().links);
}

/// Takes them. The policy that follows is resolved with them.
pub(crate) fn import(links: &[u8]) -> Result {
    Ok(STATE.lock().links.extend_from_slice(links, GFP_KERNEL)?)
}

/// Drops the rules, and stops watching the mounts. No hook runs any more. Sleeps.
pub(crate) fn exit() {
    let mut targets = TARGETS.lock();
    targets.clear();
    let mut state = STATE.lock();
    (state.source, state.links, state.moves.0) = (None, KVVec::new(), KVVec::new());
    state.publish(None);
    drop(state);
    free_retired();
}
