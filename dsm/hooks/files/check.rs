// SPDX-License-Identifier: GPL-2.0

//! The steps that all file checks share: finding the zone to check, matching the file against the
//! policy's paths as PID 1 sees them, and enforcing the decision.

use super::object::{File, Use};
use crate::audit::{self, ESCAPED_PATH};
use crate::engine::files::{
    self as engine, Access, FileDecision, FileMode, PathBuf, Position, Request, Tree, MAX_PATH, NFS,
};
use crate::engine::instance::Name;
use crate::engine::machine::{self, Part};
use crate::engine::quarantine::REFUSAL;
use crate::engine::{Class, Decision, Reason, ScId, SystemPermission, Told};
use crate::hooks::processes::{self, cred};
use crate::hooks::{
    activity, enforce, refuse, suppress_repeats, AuditContext, Object, Refused, Verdict,
};
use crate::state::files::{self, View};
use crate::state::{followed, objects, policy, quarantine, records, tasks};
use crate::sys::files::{acting, Acting, Dentry, Heap, Inode, Room};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Held};
use core::sync::atomic::{AtomicU64, Ordering};

/// Checks one zone's access to files during one hook call. It holds the zone, the file rules in
/// force, and the hook's name for the audit log.
pub(super) struct Check<'a> {
    pub(super) view: &'a View,
    pub(super) held: &'a Held<'a>,
    pub(super) zone: ScId,
    /// Whether to check only that the file is not private to another zone. This is set while the
    /// process acts with another zone's credentials, as when overlayfs accesses a layer; the full
    /// check then applies to that other zone.
    pub(super) private_only: bool,
    /// Whether `zone` has only made the link through which the running process reaches a file.
    is_for_planter: bool,
    pub(super) hook: &'static str,
}

/// Whether file rules apply to a zone.
#[inline(always)]
pub(super) fn is_checked(zone: ScId) -> bool {
    zone.0 > ScId::DEFAULT.0
}

/// Runs the check `ask` if file rules apply to the running process, after reloading PID 1's mounts
/// if a change can affect the `files`, which are in one file system. Overlayfs accesses its layers with the mounter's credentials; for such an
/// access, `ask` also runs for the mounter's zone.
#[inline(always)]
pub(super) fn check_in_zone<E: From<Refused>, const N: usize>(
    files: [Dentry<'_>; N],
    hook: &'static str,
    ask: impl Fn(&Check<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let has_rules = || files.first().is_some_and(|it| !it.is_internal());
    match ptrmap::read(|held| is_checked(tasks::current(held))) && has_rules() {
        true => check_acting_zones(&files, hook, &ask),
        false => Ok(()),
    }
}

#[inline(never)]
fn check_acting_zones<E: From<Refused>>(
    used: &[Dentry<'_>],
    hook: &'static str,
    ask: &dyn Fn(&Check<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let stale = ptrmap::read(|held| {
        let is_stale = files::view(held)
            .is_some_and(|view| !used.iter().all(|it| view.is_current_for(*it, held)));
        (is_stale && !matches!(acting(held), Acting::Kernel)).then(Sleeper::enter)
    });
    let renewed = stale.as_ref().map_or(Ok(()), files::renew);
    ptrmap::read(|held| {
        let zone = tasks::current(held);
        let (view, lender) = match (files::view(held), acting(held)) {
            (None, _) | (_, Acting::Kernel) => return Ok(()),
            (Some(view), Acting::Itself) => (view, zone),
            (Some(view), Acting::Lent(cred)) => (view, cred::actor(cred, held)),
        };
        let check = |zone, private_only| Check {
            view,
            held,
            zone,
            private_only,
            is_for_planter: false,
            hook,
        };
        if renewed.is_err() {
            let decision = policy::with(|policy, _| refuse(policy, Reason::NoMemory));
            check(zone, false).report(decision, ScId::KERNEL, "read", b"")?;
        }
        if lender != zone && is_checked(lender) {
            ask(&check(lender, false))?;
        }
        ask(&check(zone, lender != zone))
    })
}

/// Records for the manager's reports that a file rule was used. Repeated uses are recorded only
/// about once a minute.
#[inline(always)]
pub(super) fn record(view: &View, rule: u32) {
    static RECORDED: [AtomicU64; 256] = [const { AtomicU64::new(0) }; 256];
    if rule == 0 {
        return;
    }
    let mark = view.rules.version << 48 | u64::from(records::period()) << 32 | u64::from(rule);
    let last = &RECORDED[usize::from(rule as u8)];
    if last.load(Ordering::Relaxed) != mark {
        last.store(mark, Ordering::Relaxed);
        records::add_rule(view.rules.version, rule);
    }
}

/// Returns the refusal for a file that a quarantine closes to a zone.
#[cold]
#[inline(never)]
pub(super) fn quarantine_of(
    view: &View,
    zone: ScId,
    at: &Position<'_, Heap>,
    object: &impl engine::Object,
    held: &Held<'_>,
) -> Option<FileDecision> {
    let is_quarantined = |zone| policy::is_quarantined(zone, held);
    let owner = view
        .rules
        .tree
        .quarantined_writer(zone, at, object, is_quarantined)?;
    Some(FileDecision {
        decision: REFUSAL,
        owner,
        is_strict: false,
    })
}

/// Returns the mount point that rules assume for a file whose file system PID 1 has not mounted, as
/// in a sandbox: `/dev` for a device node, and `/sys` for a file of sysfs or of the cgroups. Returns
/// `None` for all other files. Files in `/proc` always get that path, which appears only in the log.
fn usual_point(inode: &Inode, at: &Position<'_, Heap>) -> Option<&'static [u8]> {
    let point: &[u8] = match inode.magic {
        _ if inode.is_device() => b"/dev",
        machine::SYSFS => b"/sys",
        machine::PROC => return Some(b"/proc"),
        magic if machine::is_cgroups(magic) => b"/sys/fs/cgroup",
        _ => return None,
    };
    (!at.is_mounted()).then_some(point)
}

impl<'a> Check<'a> {
    /// Creates a checker for the file accesses of `zone`, in the usual case that the process has
    /// not taken on another zone's credentials.
    pub(super) fn of(zone: ScId, view: &'a View, hook: &'static str, held: &'a Held<'a>) -> Self {
        Self {
            view,
            held,
            zone,
            private_only: false,
            is_for_planter: false,
            hook,
        }
    }

    pub(super) fn tree(&self) -> &'a Tree<Heap> {
        &self.view.rules.tree
    }

    /// Returns the zone's `files` setting in the policy: for example `confined`. Returns `open`
    /// (unconfined) while the process acts with another zone's credentials, as in overlayfs,
    /// because that other zone is checked separately.
    pub(super) fn mode(&self) -> FileMode {
        match self.private_only {
            true => FileMode::Open,
            false => self.tree().mode(self.zone),
        }
    }

    /// Returns the zone's `files` setting in the policy. If that setting is `open` (unconfined),
    /// returns the fallback `mode` instead.
    pub(super) fn mode_or(&self, mode: FileMode) -> FileMode {
        Some(self.mode())
            .filter(|own| *own != FileMode::Open)
            .unwrap_or(mode)
    }

    /// Returns a file's position: its device and its path within its file system, by which rules
    /// are matched. Returns `None` if that path cannot be determined, as for a disconnected dentry.
    pub(super) fn locate<'r>(
        &self,
        file: Dentry<'_>,
        room: &'r mut Room,
    ) -> Option<Position<'r, Heap>>
    where
        'a: 'r,
    {
        let (device, words) = file.position(room, self.held)?;
        Some(
            self.view
                .places
                .at_replaced(self.tree(), self.view.places.device(device), words),
        )
    }

    /// Builds the request that asks the policy engine whether this zone may read or write a file
    /// now. The request includes the time, because rules can expire.
    pub(super) fn request(&self, access: Access) -> Request {
        Request {
            private_only: self.private_only,
            ..Request::new(self.zone, access, policy::moment())
        }
    }

    /// Evaluates and enforces the rules for an access to a file, or for its creation.
    pub(super) fn access(&self, file: Dentry<'_>, access: Access, usage: Use) -> Verdict {
        self.enforce_decision(self.decide(file, access, usage), file, access.name())?;
        followed::planter().map_or(Ok(()), |zone| self.access_for(zone, file, access, usage))?;
        if access == Access::Write && activity::is_recorded(self.zone, self.held) {
            self.record_change(file);
        }
        Ok(())
    }

    /// Records a change of a file. Overlayfs repeats each one on its upper layer, which is left out,
    /// and so are devices such as `/dev/null`.
    #[cold]
    fn record_change(&self, file: Dentry<'_>) {
        if !self.private_only && !file.inode(self.held).is_some_and(|inode| inode.is_device()) {
            self.with_path(file, |path| {
                activity::record_change(self.zone, path, self.hook)
            });
        }
    }

    /// Requires that the zone whose link has led to a file has the same access to it.
    #[cold]
    fn access_for(&self, zone: ScId, file: Dentry<'_>, access: Access, usage: Use) -> Verdict {
        let planter = Self {
            zone,
            is_for_planter: true,
            ..*self
        };
        let result = FileDecision {
            owner: zone,
            ..planter.decide(file, access, usage)
        };
        self.enforce_decision(result, file, "follow")
    }

    /// Checks an operation that changes a file without opening it, such as `chmod`. In a kernel
    /// file system such as sysfs, a confined zone also needs the system permission that opening the
    /// file for writing would need.
    #[inline(always)]
    pub(super) fn change(&self, file: Dentry<'_>, usage: Use) -> Verdict {
        if let Part::Machine(permission) = machine::of_file_system(file.magic()) {
            self.change_machine(file, permission)?;
        }
        self.access(file, Access::Write, usage)
    }

    #[cold]
    fn change_machine(&self, file: Dentry<'_>, permission: SystemPermission) -> Verdict {
        let owned = Some(file)
            .filter(|file| file.inode(self.held).is_some())
            .or_else(|| file.parent(self.held));
        match self.mode() != FileMode::Open && owned.is_none_or(|it| it.is_used_as_root(self.held))
        {
            true => processes::machine::change(
                self.zone,
                permission,
                self.hook,
                self.mode() == FileMode::Audit,
            ),
            false => Ok(()),
        }
    }

    /// Evaluates the file rules for an access, without logging or enforcing the result.
    #[inline(never)] // Keeps the position buffer out of the caller's stack frame.
    pub(super) fn decide(&self, file: Dentry<'_>, access: Access, usage: Use) -> FileDecision {
        let (tree, request, mut room) = (self.tree(), self.request(access), Room::new());
        let at = self.locate(file, &mut room);
        let mut object = File::new(file, (access, usage), at.as_ref(), self.held);
        object.is_for_planter = self.is_for_planter;
        let closed = at
            .as_ref()
            .filter(|_| !quarantine::get(self.held).is_empty());
        if let Some(refusal) =
            closed.and_then(|at| quarantine_of(self.view, self.zone, at, &object, self.held))
        {
            return refusal;
        }
        match &at {
            _ if object.inode.magic == machine::MQUEUE => {
                self.decide_by_path(&request, b"/dev/mqueue", &object)
            }
            Some(at) => match usual_point(&object.inode, at).filter(|_| usage != Use::Attributes) {
                Some(point) => self.decide_below(&request, (point, at), &object),
                None => tree.decide(&request, at, &object),
            },
            // The file's path is unknown, so it could be any file of its file system. If the policy
            // protects any file there, deny the access even to an unconfined zone.
            None if self.has_closed_files(file, object.inode.device) => {
                tree.refuse(FileMode::Confined)
            }
            None => tree.refuse(self.mode()),
        }
    }

    fn has_closed_files(&self, file: Dentry<'_>, device: u32) -> bool {
        let device = self.view.places.device(if file.magic() == machine::NFS {
            device | NFS
        } else {
            device
        });
        self.view
            .places
            .at(self.tree(), device, &[])
            .has_closed_files()
    }

    #[inline(never)] // Keeps the path buffer out of the caller's stack frame.
    fn decide_by_path(&self, request: &Request, path: &[u8], object: &File<'_>) -> FileDecision {
        self.tree()
            .decide(request, &self.tree().locate(path), object)
    }

    #[inline(never)] // Keeps the path buffer out of the caller's stack frame.
    fn decide_below(
        &self,
        request: &Request,
        (point, at): (&[u8], &Position<'_, Heap>),
        object: &File<'_>,
    ) -> FileDecision {
        let mut path = PathBuf::ROOT;
        at.write_below(point, &mut path);
        self.decide_by_path(request, path.as_bytes(), object)
    }

    /// Checks the creation of a set-id program or a device node. A confined zone may create one
    /// only under its private paths, for example in a backup, where the file
    /// [cannot be used](super::planted). A container may also create set-id programs in its own
    /// root overlay, because only root can reach that overlay from outside.
    pub(super) fn allow_only_as_copy(&self, file: Dentry<'_>, permission: &'static str) -> Verdict {
        let root = file
            .root(self.held)
            .filter(|_| permission == "set_id" && file.magic() == machine::OVERLAY);
        let is_given = |root: Inode| objects::given(&root, self.held).contains(&self.zone);
        if self.mode() == FileMode::Open
            || root
                .and_then(|it| it.inode(self.held))
                .is_some_and(is_given)
        {
            return Ok(());
        }
        if !self.is_own(file) {
            self.deny_if_confined(file, permission)?;
        }
        self.mark(file);
        Ok(())
    }

    #[inline(never)] // Keeps the position buffer out of the caller's stack frame.
    fn is_own(&self, file: Dentry<'_>) -> bool {
        self.locate(file, &mut Room::new())
            .is_some_and(|at| self.tree().is_own(&self.request(Access::Write), &at))
    }

    /// If the zone is confined, records it as the creator of an existing file in the attribute
    /// `trusted.dsi.zone`, so that other processes are protected from the file.
    pub(super) fn mark(&self, file: Dentry<'_>) {
        if let (Some(inode), true) = (
            file.inode(self.held),
            self.tree().mode(self.zone) != FileMode::Open,
        ) {
            objects::set_maker(file, inode.id, self.zone, self.held);
        }
    }

    /// Denies an operation if the zone's file access is confined; no rule can grant it. An
    /// unconfined zone (`files="open"`) is allowed.
    pub(super) fn deny_if_confined(&self, file: Dentry<'_>, permission: &'static str) -> Verdict {
        self.enforce_decision(self.tree().refuse(self.mode()), file, permission)
    }

    /// Enforces a decision on a file: records its rule, and logs a denial with the file's path.
    pub(super) fn enforce_decision(
        &self,
        result: FileDecision,
        file: Dentry<'_>,
        permission: &'static str,
    ) -> Verdict {
        record(self.view, result.decision.rule);
        match result.decision.audit {
            true => self.report_file(result, file, permission),
            false => Ok(()),
        }
    }

    /// Logs and enforces the denial of an access to a file.
    #[cold]
    fn report_file(
        &self,
        result: FileDecision,
        file: Dentry<'_>,
        permission: &'static str,
    ) -> Verdict {
        self.with_path(file, |path| {
            self.report(result.decision, result.owner, permission, path)
        })
    }

    /// Calls `f` with a file's path for the audit. If the file is not reachable through PID 1's
    /// mounts, that is `?` followed by the file's path within its file system.
    #[inline(never)] // Keeps the path buffer out of the caller's stack frame.
    pub(super) fn with_path<R>(&self, file: Dentry<'_>, f: impl FnOnce(&[u8]) -> R) -> R {
        let mut path = PathBuf::ROOT;
        let is_mounted = self.write_path(file, &mut path);
        // Shorten an overlong path to a parent directory. No policy can name a longer path anyway.
        while path.as_bytes().len() > MAX_PATH
            || audit::escaped_len(path.as_bytes()) >= ESCAPED_PATH
        {
            path.pop();
        }
        let mut text = [b'?'; MAX_PATH + 1];
        text.iter_mut()
            .skip(1)
            .zip(path.as_bytes())
            .for_each(|(to, from)| *to = *from);
        let text = text.get(usize::from(is_mounted)..=path.as_bytes().len());
        f(text.unwrap_or_default())
    }

    #[inline(never)] // Keeps the position buffer out of the caller's stack frame.
    fn write_path(&self, file: Dentry<'_>, path: &mut PathBuf) -> bool {
        let inode = file.inode(self.held).unwrap_or_default();
        self.locate(file, &mut Room::new()).is_some_and(|at| {
            usual_point(&inode, &at)
                .map(|point| at.write_below(point, path))
                .is_some()
                || at.write_path(path)
        })
    }

    /// Logs and enforces a decision on a file path. Repeats of a denial that is not enforced are
    /// rarely logged, so that one busy file cannot use up the log's rate limit and hide the other
    /// denials from policy learning.
    pub(super) fn report(
        &self,
        mut decision: Decision,
        owner: ScId,
        permission: &'static str,
        path: &[u8],
    ) -> Verdict {
        static LOGGED: Told<1024> = Told::new();
        if decision.permit {
            let what = Name::whole(path).hash() ^ Name::whole(permission.as_bytes()).hash();
            decision = suppress_repeats(
                decision,
                &LOGGED,
                (self.zone, (what >> 32) as u32 ^ what as u32),
            );
        }
        enforce(
            decision,
            &AuditContext::local(
                Class::System,
                permission,
                self.hook,
                [self.zone, owner],
                Object::File(path),
            ),
        )
    }
}
