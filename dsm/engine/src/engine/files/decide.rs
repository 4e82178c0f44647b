// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Decides whether a zone may read or change a file.
//!
//! The listed path that is closest to the file decides. A private or built-in path closes everything below it, unless a
//! grant of the zone names the same path or one below it.

use super::super::condition::{Moment, CONDITIONAL};
use super::super::decide::Decision;
use super::super::ids::ScId;
use super::super::image::FileRole;
use super::super::reason::Reason;
use super::areas::Area;
use super::path::ends_name;
use super::tree::{FileMode, Location, Mark, Tree, PRIVATE};
use super::trie::Memory;

/// What a process does with a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Access {
    /// It reads a file, or lists a directory.
    Read,
    /// It creates, changes, renames or removes a file.
    Write,
    /// It executes a file, or maps it as code. Only in a strict zone does that differ from reading.
    Execute,
}

impl Access {
    /// Its name in the policy language and in the audit.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Execute => "execute",
        }
    }
}

/// A zone's access to a file.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// The zone of the process.
    pub zone: ScId,
    /// What it does.
    pub access: Access,
    /// What the conditions of rules are evaluated against.
    pub moment: Moment,
    /// Whether only private paths count, as they do for the layers of an overlay that another zone has mounted.
    pub private_only: bool,
}

impl Request {
    /// An access that all rules apply to.
    #[inline(always)]
    pub const fn new(zone: ScId, access: Access, moment: Moment) -> Self {
        Self {
            zone,
            access,
            moment,
            private_only: false,
        }
    }
}

/// Who has created something in a shared place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Creator {
    /// It is about to be created, in a directory that is open to all.
    Nobody,
    /// This zone.
    Zone(ScId),
    /// It is older than the policy.
    Unknown,
    /// The caller has not looked. The access is denied, so that the caller asks again.
    Unchecked,
}

/// Which rule a confined zone needs for a file that is closed by its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closure {
    /// It is an ordinary file.
    None,
    /// One for its mount point or a path below that, as for a device.
    Mount,
    /// One for the file itself, as for a swap file.
    File,
}

/// Whose a file below an `own` path is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// This uid's, or it is about to be created as this uid's.
    User(u32),
    /// Every account may do this with it, such as list the `own` path itself.
    Everybody,
    /// No account's, or the caller has not looked.
    Nobody,
}

/// What a decision may need to know about a file, beyond its location.
pub trait Object {
    /// Whether every zone may change it: `/dev/null`, a terminal, or a file in a sandbox's own file system.
    fn is_implied(&self) -> bool;
    /// Whether an engine has mounted it into a container of this zone.
    fn is_given_to(&self, zone: ScId) -> bool;
    /// Its creator.
    fn creator(&self) -> Creator;
    /// Makes a zone its creator if it belongs to the user of the running process, who is not root.
    fn adopt(&self, zone: ScId) -> bool;
    /// Whether [`Object::adopt`] would accept its owner.
    fn is_adoptable(&self) -> bool {
        false
    }
    /// Its owner. `is_listed` says whether it is the `own` path itself.
    fn owner(&self, _is_listed: bool) -> Owner {
        Owner::Nobody
    }
    /// How it is closed to confined zones, wherever it lies.
    fn closure(&self) -> Closure {
        Closure::None
    }
    /// Whether it is a credential of the process's own unit.
    fn is_own_credential(&self) -> bool {
        false
    }
    /// Whether it is known not to be in the `.ssh` of an account, so that sshd will not read it.
    fn is_outside_accounts(&self) -> bool {
        false
    }
    /// Whether every zone may read it: a harmless device, its own terminal, or a file in its sandbox's own file system.
    fn is_always_readable(&self) -> bool {
        false
    }
    /// How many directories, counted from the root of its file system, lead down to the last one above it that not every
    /// user may search. It is 0 if there is none, and `u32::MAX` if not every user may read the file itself.
    fn closed_levels(&self) -> u32 {
        u32::MAX
    }
    /// Whether it is part of an image that this zone was started with, and that it cannot have changed.
    fn is_in_image_of(&self, _: ScId) -> bool {
        false
    }
}

/// An ordinary file that a process on the host is about to create.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewFile;

impl Object for NewFile {
    fn is_implied(&self) -> bool {
        false
    }

    fn is_given_to(&self, _: ScId) -> bool {
        false
    }

    fn creator(&self) -> Creator {
        Creator::Nobody
    }

    fn adopt(&self, _: ScId) -> bool {
        false
    }
}

/// The decision on a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileDecision {
    /// The result. A private path gives [`Reason::DeniedByRule`], with rule 0 if it is one of DSI's own.
    pub decision: Decision,
    /// The zone that the file is private to or was created by, the management for DSI's own, or else the kernel.
    pub owner: ScId,
    /// Whether it is a denial that the zone would not get if it were only confined.
    pub is_strict: bool,
}

/// The marks that are closest to a file. A rank of 0 stands for none.
#[derive(Clone, Copy, Default)]
pub(super) struct Ruling {
    /// Rank, whether it allows writing, and rule.
    grant: (u32, bool, u32),
    /// The role of that grant, if it allows writing.
    role: Option<FileRole>,
    /// Rank, owner and rule.
    private: (u32, u32, u32),
    pub(super) area: (u32, Option<Area>),
    /// The highest rank of a grant that is not above a mount point.
    named: u32,
    /// The highest rank of a private path that no grant on the same name opens. Only `named` opens it, so that a mount
    /// below a granted path does not open what is private elsewhere.
    closed: u32,
    /// A staged rule that was passed over, or 0.
    pub(super) staged: u32,
}

impl Ruling {
    /// Adds another zone's private path, or one of DSI's own.
    #[inline(always)]
    fn close(&mut self, private: (u32, u32, u32), is_opened: bool) {
        self.private = self.private.max(private);
        if !is_opened {
            self.closed = self.closed.max(private.0);
        }
    }
}

/// The name `.ssh`. sshd accepts any key that is written there.
const SSH: u64 = u32::from_le_bytes(*b".ssh") as u64;

#[inline(always)]
pub(super) fn has_ssh(words: &[u64]) -> bool {
    let mut begins_name = true;
    for word in words {
        if *word == SSH && begins_name {
            return true;
        }
        begins_name = ends_name(*word);
    }
    false
}

impl<M: Memory> Tree<M> {
    /// Decides an access. `default` and the management may do anything.
    #[inline(always)]
    pub fn decide(
        &self,
        request: &Request,
        at: &impl Location,
        object: &impl Object,
    ) -> FileDecision {
        if request.zone.0 <= ScId::DEFAULT.0 {
            return allowed(0);
        }
        match self.judge(request, at, object, false) {
            (enforced, 0) => enforced,
            (enforced, rule) => self.with_staged(enforced, rule, request, at, object),
        }
    }

    /// Decides with or without the staged rules. Also returns a staged rule that was passed over, or 0.
    #[inline(always)]
    fn judge(
        &self,
        request: &Request,
        at: &impl Location,
        object: &impl Object,
        with_staged: bool,
    ) -> (FileDecision, u32) {
        let ruling = self.ruling(request, at, object, with_staged);
        let confined = self.apply(&ruling, request, at.words(), object);
        let goes_on = request.access != Access::Write
            && self.is_strict(request.zone)
            && !confined.decision.audit
            && !request.private_only;
        match goes_on {
            true => {
                let rule = confined.decision.rule;
                self.judge_strictly(request, at, object, (ruling, rule), with_staged)
            }
            false => (confined, ruling.staged),
        }
    }

    /// Whether the closest rule of the zone makes a file private to it.
    pub fn is_own(&self, request: &Request, at: &impl Location) -> bool {
        self.ruling(request, at, &NewFile, false).role == Some(FileRole::Private)
    }

    /// See [`Position::allows`](super::Position::allows).
    #[inline(always)]
    pub(super) fn allows(
        &self,
        request: &Request,
        at: &impl Location,
        object: &impl Object,
    ) -> Option<u32> {
        let (FileDecision { decision, .. }, staged) = self.judge(request, at, object, false);
        (staged == 0 && !decision.audit).then_some(decision.rule)
    }

    /// The same for a file whose only path ends at or below `node`, in the two cases that need no ranks: the closest
    /// thing that matters is an unconditional grant, or nothing keeps a confined zone from reading.
    #[inline(always)]
    pub(super) fn allows_plainly(
        &self,
        request: &Request,
        node: u32,
        words: &[u64],
    ) -> Option<u32> {
        let (reads, key) = (request.access != Access::Write, self.key(request.zone));
        for (number, node) in self.nodes.upward(node).filter(|(_, it)| it.is_listed()) {
            match self.marks.children(number, key).next() {
                Some((_, mark)) if mark.role == FileRole::Own => return None,
                Some((_, mark)) if mark.rule & CONDITIONAL == 0 && mark.role.grants_write() => {
                    return (reads || !words.contains(&SSH)).then_some(mark.rule);
                }
                Some((_, mark)) if reads && mark.role == FileRole::Read => {
                    return (mark.rule & CONDITIONAL == 0).then_some(mark.rule);
                }
                None if !node.is_private && node.area.is_none() => {}
                _ => return None,
            }
        }
        reads.then_some(0)
    }

    /// An access that staged rules alone would decide otherwise goes ahead, and is logged.
    #[cold]
    fn with_staged(
        &self,
        enforced: FileDecision,
        rule: u32,
        request: &Request,
        at: &impl Location,
        object: &impl Object,
    ) -> FileDecision {
        let (staged, _) = self.judge(request, at, object, true);
        let reason = match [enforced, staged].map(|it| it.decision.is_by_right()) {
            [true, false] => Reason::StagedDeny,
            [false, true] => Reason::StagedGrant,
            _ => return enforced,
        };
        let decision = Decision {
            permit: true,
            audit: true,
            rule: if staged.decision.rule == 0 {
                rule
            } else {
                staged.decision.rule
            },
            reason,
        };
        FileDecision { decision, ..staged }
    }

    /// The zone that a file below an `own` path is closed for, or `None` if `zone` may use it.
    #[inline(never)]
    fn other_owner(&self, zone: ScId, owner: Owner) -> Option<ScId> {
        let class = self.accounts.class_of(zone);
        match owner {
            Owner::Everybody => None,
            Owner::User(user) if self.accounts.user_of(zone) == Some(user) => None,
            Owner::User(user) => Some(self.accounts.zone_of(user).unwrap_or(class)),
            Owner::Nobody => Some(class),
        }
    }

    #[inline(always)]
    fn ruling(
        &self,
        request: &Request,
        at: &impl Location,
        object: &impl Object,
        with_staged: bool,
    ) -> Ruling {
        let class = self.accounts.class_of(request.zone);
        let (mut ruling, mut staged) = (Ruling::default(), 0);
        let mut holds = |mark: &Mark| mark.holds(&request.moment, with_staged, &mut staged);
        at.each_name(
            #[inline(always)]
            |name| {
                let mut is_opened = false;
                for (number, node) in self.nodes.upward(name.node) {
                    if !node.is_listed() {
                        continue;
                    }
                    let rank = name.rank(node);
                    if node.has_grants {
                        for (_, mark) in self.marks.children(number, class.0.into()) {
                            // `execute` does not make a path read-only. Nor does it open a built-in path: it lets
                            // the zone run its own files there.
                            let is_idle = mark.role == FileRole::Execute
                                && (request.access == Access::Write
                                    || node.area.is_some()
                                    || mark.opens_nothing);
                            if is_idle || !holds(mark) {
                                continue;
                            }
                            // Another account's file is like another zone's private one.
                            if mark.role == FileRole::Own {
                                let owner = object.owner(name.is_exact && name.node == number);
                                if let Some(other) = self.other_owner(request.zone, owner) {
                                    ruling.close((rank, other.0, mark.rule()), is_opened);
                                    return;
                                }
                            }
                            is_opened = true;
                            if node.depth >= name.point_depth {
                                ruling.named = ruling.named.max(rank);
                            }
                            let writes = mark.role.grants_write()
                                && (!name.is_layer || request.private_only);
                            if (rank, writes) > (ruling.grant.0, ruling.grant.1) {
                                ruling.grant = (rank, writes, mark.rule());
                                ruling.role = writes.then_some(mark.role);
                                // Nothing at or above this path can take anything away.
                                if writes {
                                    return;
                                }
                            }
                        }
                    }
                    match name.area(node) {
                        Some(Area::Dsi) => ruling.close((rank, ScId::MANAGEMENT.0, 0), is_opened),
                        Some(area) if rank > ruling.area.0 => ruling.area = (rank, Some(area)),
                        _ => {}
                    }
                    if node.is_private {
                        let mut marks = self.marks.children(number, PRIVATE);
                        if let Some((_, mark)) = marks.find(|(_, it)| it.zone != class && holds(it))
                        {
                            ruling.close((rank, mark.zone.0, mark.rule()), is_opened);
                            return;
                        }
                    }
                }
            },
        );
        Ruling { staged, ..ruling }
    }

    #[inline(always)]
    fn apply(
        &self,
        ruling: &Ruling,
        request: &Request,
        words: &[u64],
        object: &impl Object,
    ) -> FileDecision {
        let (zone, access) = match request.access {
            Access::Execute => (request.zone, Access::Read),
            access => (request.zone, access),
        };
        let (rank, writes, rule) = ruling.grant;
        let (private, owner, private_rule) = ruling.private;
        let is_opened = || rank >= private && ruling.named >= ruling.closed;
        if private != 0 && (!is_opened() || (access == Access::Write && !writes)) {
            return self.denied(
                FileMode::Confined,
                Reason::DeniedByRule,
                private_rule,
                ScId(owner),
            );
        }
        if request.private_only {
            return allowed(0);
        }
        let unless_confined = move |is_implied: &dyn Fn() -> bool| match self.mode(zone) {
            FileMode::Open => allowed(0),
            _ if is_implied() => allowed(0),
            mode => self.denied(mode, Reason::NoPermission, 0, ScId::KERNEL),
        };
        let is_named = match object.closure() {
            Closure::None => true,
            Closure::Mount => ruling.named != 0,
            Closure::File => ruling.named != 0 && (ruling.named >> 16) as usize == words.len(),
        };
        if !is_named {
            return unless_confined(&|| object.is_implied() || object.is_given_to(zone));
        }
        // A zone may keep a copy of `.ssh` in its private path. An account's own `.ssh` leads only into that account.
        let is_key = || {
            has_ssh(words.get((rank >> 16) as usize..).unwrap_or_default())
                && ruling.role != Some(FileRole::Own)
                && !(ruling.role == Some(FileRole::Private) && object.is_outside_accounts())
        };
        // A grant counts within a built-in area only if it names that area or something in it.
        // A grant to read a shared place leaves the zone its own files there.
        let keeps_own = |area| area == Area::Shared && access == Access::Write && !writes;
        match ruling
            .area
            .1
            .filter(|area| rank < ruling.area.0 || keeps_own(*area))
        {
            Some(Area::Shared) if access == Access::Write && has_ssh(words) => {
                unless_confined(&|| false)
            }
            Some(Area::Shared) => self.shared(zone, access, object),
            Some(Area::Engine) => unless_confined(&|| object.is_given_to(zone)),
            Some(_) => unless_confined(&|| access == Access::Read && object.is_own_credential()),
            None if access == Access::Read => allowed(rule),
            None if writes && !is_key() => allowed(rule),
            None => unless_confined(&|| object.is_implied() || object.is_given_to(zone)),
        }
    }

    /// What a confined zone has created is closed to all other zones, and a confined zone changes nothing else.
    #[inline(never)]
    fn shared(&self, zone: ScId, access: Access, object: &impl Object) -> FileDecision {
        if !self.confines() {
            return allowed(0);
        }
        let (mode, owner) = match object.creator() {
            Creator::Nobody => return allowed(0),
            Creator::Zone(creator) if creator == zone => return allowed(0),
            Creator::Zone(creator) if creator.0 > ScId::DEFAULT.0 => {
                (self.mode(zone).max(self.mode(creator)), creator)
            }
            Creator::Unchecked => (FileMode::Confined, ScId::KERNEL),
            _ if access == Access::Read => return allowed(0),
            Creator::Zone(creator) => (self.mode(zone), creator),
            Creator::Unknown if self.mode(zone) != FileMode::Open && object.adopt(zone) => {
                return allowed(0)
            }
            Creator::Unknown => (self.mode(zone), ScId::KERNEL),
        };
        self.denied(mode, Reason::NoPermission, 0, owner)
    }

    /// The decision on something that no rule allows a zone in this mode.
    pub fn refuse(&self, mode: FileMode) -> FileDecision {
        self.denied(mode, Reason::NoPermission, 0, ScId::KERNEL)
    }

    #[inline]
    fn denied(&self, mode: FileMode, reason: Reason, rule: u32, owner: ScId) -> FileDecision {
        if mode == FileMode::Open {
            return allowed(0);
        }
        let decision = Decision {
            permit: !self.is_enforcing || mode == FileMode::Audit,
            audit: true,
            rule,
            reason,
        };
        FileDecision {
            decision,
            owner,
            is_strict: false,
        }
    }
}

#[inline(always)]
pub(super) const fn allowed(rule: u32) -> FileDecision {
    FileDecision {
        decision: Decision {
            rule,
            ..Decision::PERMIT
        },
        owner: ScId::KERNEL,
        is_strict: false,
    }
}
