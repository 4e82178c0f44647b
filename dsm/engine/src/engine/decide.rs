// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! From questions to decisions. Every question that a hook can ask is one method of [`Policy`] here; mode, default and
//! the precedence of deny over grant are applied in one place, `settle`. A decision knows no errno and logs nothing.
//!
//! ScID 0 is the kernel's, never 'unknown': whoever finds no state for a socket or task has to ask for ScID 2.

use super::condition::CONDITIONAL;
use super::identity::WORKLOAD_SOCKET;
use super::ids::{ScId, SnId};
use super::instance::{Instance, Name};
use super::outside::{Address, Remote, FORMER_METADATA_ADDRESSES, MAX_PREFIX, METADATA_ADDRESSES};
use super::permission::{
    NetworkPermission, ProcessPermission, SocketPermission, SystemPermission, Tuple, BY_USER,
    CHROOT, CLOSED, ENCRYPT, PERMISSIVE, REQUEST,
};
use super::policy::{Finding, Policy};
use super::quarantine::REFUSAL as QUARANTINED;
use super::reason::{Mode, Reason};
use super::unix::{canonical, is_zone_socket, ACTIVATION};

const SEND: u16 = NetworkPermission::Send.bit();
const RECEIVE: u16 = NetworkPermission::Receive.bit();
/// What a process does with a connection or a listener that it had before it gave up root.
const INHERITED: u16 =
    SocketPermission::Send.bit() | SocketPermission::Receive.bit() | SocketPermission::Accept.bit();

/// The answer to a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a decision that nobody carries out protects nothing"]
pub struct Decision {
    /// Whether it goes ahead.
    pub permit: bool,
    /// Whether it is told to the audit. In permissive mode, and of staged rules, also of what goes ahead.
    pub audit: bool,
    /// Rule that decided; 0 if none did.
    pub rule: u32,
    /// Why it was, or would have been, refused.
    pub reason: Reason,
}

impl Decision {
    /// Goes ahead, and no rule had to say so.
    pub const PERMIT: Self = Self {
        permit: true,
        audit: false,
        rule: 0,
        reason: Reason::None,
    };

    /// A refusal in enforcing mode or on a closed node.
    #[inline]
    pub const fn refused(reason: Reason, rule: u32) -> Self {
        Self {
            permit: false,
            audit: true,
            rule,
            reason,
        }
    }

    /// Goes ahead, and is told because this staged rule alone decides on it.
    #[inline]
    pub(super) const fn staged(reason: Reason, rule: u32) -> Self {
        Self {
            permit: true,
            audit: true,
            rule: rule & !CONDITIONAL,
            reason,
        }
    }

    /// Whether it was, or in permissive mode would have been, refused.
    #[inline]
    pub const fn is_refusal(&self) -> bool {
        !self.is_by_right() && !self.is_staged()
    }

    /// Whether nothing speaks against it.
    #[inline]
    pub const fn is_by_right(&self) -> bool {
        matches!(self.reason, Reason::None)
    }

    /// Whether it goes ahead in any mode, and is told because a staged rule alone decides on it.
    #[inline]
    pub const fn is_staged(&self) -> bool {
        matches!(self.reason, Reason::StagedDeny | Reason::StagedGrant)
    }

    /// What comes of two questions that both have to let it pass. The other one is only asked if it matters.
    #[inline]
    pub fn and(self, other: impl FnOnce() -> Self) -> Self {
        if !self.permit {
            return self;
        }
        let other = other();
        // What a permissive zone tolerates must not hide what is enforced.
        if self.is_by_right() || !other.permit || self.is_staged() && other.is_refusal() {
            other
        } else {
            self
        }
    }

    /// What comes of two questions of which one has to let it pass. The other one is only asked if it matters.
    #[inline]
    pub fn or(self, other: impl FnOnce() -> Self) -> Self {
        if self.is_by_right() {
            return self;
        }
        let other = other();
        if other.is_by_right() || self.is_refusal() && other.is_staged() {
            other
        } else {
            self
        }
    }
}

/// A zone on a node, one end of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its zone, or outside.
    pub scid: ScId,
    /// Its node; none for outside.
    pub snid: SnId,
}

impl Peer {
    /// A machine or protocol without labels.
    pub const OUTSIDE: Self = Self {
        scid: ScId::OUTSIDE,
        snid: SnId::NONE,
    };
}

/// The answer to an exec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transition {
    /// Whether the exec goes ahead.
    pub decision: Decision,
    /// ScID of the process afterwards, if it does.
    pub scid: ScId,
}

/// The answer while no policy is installed: an enrolled node (`closed`) refuses all but the management and the kernel.
#[inline]
pub const fn without_policy(closed: bool, subject: ScId) -> Decision {
    if closed && !subject.is_exempt() {
        Decision::refused(Reason::NoPolicy, 0)
    } else {
        Decision::PERMIT
    }
}

/// What a process may do to another one while no policy is installed: on an enrolled node zones are apart. The default
/// zone, without which no node starts, may end and trace what runs, and talk to the management but not look into it.
pub fn process_without_policy(
    closed: bool,
    subject: ScId,
    target: ScId,
    permission: ProcessPermission,
) -> Decision {
    let into_management =
        target == ScId::MANAGEMENT && matches!(permission, ProcessPermission::Trace);
    if !closed
        || subject.is_exempt()
        || subject == target
        || target == ScId::KERNEL
        || (subject == ScId::DEFAULT
            && !into_management
            && (target == ScId::MANAGEMENT
                || matches!(
                    permission,
                    ProcessPermission::Signal | ProcessPermission::Trace
                )))
    {
        Decision::PERMIT
    } else {
        Decision::refused(Reason::NoPolicy, 0)
    }
}

/// What of the machine a process may use while no policy is installed: on an enrolled node only the zones that
/// administrators made are refused.
pub fn system_without_policy(closed: bool, subject: ScId) -> Decision {
    if closed && !subject.is_exempt() && subject != ScId::DEFAULT {
        Decision::refused(Reason::NoPolicy, 0)
    } else {
        Decision::PERMIT
    }
}

impl Policy<'_> {
    /// What the policy in force does with refusals.
    #[inline]
    pub fn mode(&self) -> Mode {
        if self.meta().enforcing() {
            Mode::Enforcing
        } else {
            Mode::Permissive
        }
    }

    /// The decision on something that no rule can excuse, such as a label that does not verify.
    #[inline]
    pub fn refuse(&self, reason: Reason) -> Decision {
        self.refuse_by(reason, 0)
    }

    #[inline]
    fn refuse_by(&self, reason: Reason, rule: u32) -> Decision {
        Decision {
            permit: !self.meta().enforcing(),
            audit: true,
            rule,
            reason,
        }
    }

    /// Deny beats grant, grant beats default; `implied` stands in for a default of allow. What is so let pass is told if
    /// it would not be, were staged denies enforced and staged grants gone.
    #[inline]
    pub(super) fn settle(&self, finding: Finding, implied: bool) -> Decision {
        if (finding.deny | finding.grant) & CONDITIONAL != 0 {
            return self.settle_staged(finding, implied);
        }
        if finding.deny != 0 {
            self.refuse_by(Reason::DeniedByRule, finding.deny)
        } else if finding.grant != 0 {
            Decision {
                rule: finding.grant,
                ..Decision::PERMIT
            }
        } else if implied || self.meta().default_allow() {
            Decision::PERMIT
        } else {
            self.refuse_by(Reason::NoPermission, 0)
        }
    }

    /// The same, where what decides may be staged.
    #[cold]
    fn settle_staged(&self, finding: Finding, implied: bool) -> Decision {
        let enforced = |rule: u32| if rule & CONDITIONAL == 0 { rule } else { 0 };
        let only = Finding {
            grant: enforced(finding.grant),
            deny: enforced(finding.deny),
        };
        let decision = self.settle(only, implied);
        let staged = Decision::staged;
        let (granted, denied) = (finding.grant != only.grant, finding.deny != only.deny);
        match decision.reason {
            Reason::None if denied => staged(Reason::StagedDeny, finding.deny),
            Reason::NoPermission if granted && denied => staged(Reason::StagedDeny, finding.deny),
            Reason::NoPermission if granted => staged(Reason::StagedGrant, finding.grant),
            _ => decision,
        }
    }

    /// As [`Self::settle`], for traffic between two ends, which permissive zones need no grant for.
    #[inline]
    fn settle_traffic(&self, finding: Finding, implied: bool, ends: [ScId; 2]) -> Decision {
        let decision = self.settle(finding, implied);
        let permit =
            decision.permit || decision.reason == Reason::NoPermission && self.relaxes(ends);
        Decision { permit, ..decision }
    }

    /// Whether each end is a permissive zone or outside. Their traffic is then only logged if no rule covers it.
    pub fn relaxes(&self, ends: [ScId; 2]) -> bool {
        let is_relaxed = |end: ScId| end == ScId::OUTSIDE || self.has_mark(end, PERMISSIVE);
        self.meta().permissive_zones
            && ends != [ScId::OUTSIDE; 2]
            && ends.into_iter().all(is_relaxed)
    }

    /// May a process of ScID `subject` on this node do this with a socket of ScID `target`?
    ///
    /// Kernel and management may do anything; the default zone needs no rule for its own sockets. Nor does the zone for
    /// unselected containers, so that an `<allow>` is enough for it, except for sockets that bypass the policy. A zone that
    /// processes enter by their uid needs none for the sockets that they bring along, such as that of an SSH session.
    #[inline]
    pub fn socket(
        &self,
        subject: ScId,
        own_node: SnId,
        target: ScId,
        permission: SocketPermission,
    ) -> Decision {
        if subject.is_exempt() {
            return Decision::PERMIT;
        }
        if self.is_quarantined(subject, own_node) || self.is_quarantined(target, own_node) {
            return QUARANTINED;
        }
        let is_unselected = self.meta().unselected_zone() == Some(subject)
            && permission != SocketPermission::CreateUnmediated;
        let implied = match subject == target {
            true => subject == ScId::DEFAULT || is_unselected,
            false => {
                target == ScId::DEFAULT
                    && permission.bit() & INHERITED != 0
                    && self.has_mark(subject, BY_USER)
            }
        };
        self.settle(
            self.find_socket(subject, own_node, target, permission),
            implied,
        )
    }

    /// What the network permissions say of a source and a target; if one of them is outside, also those for where it is.
    #[inline]
    pub(super) fn find_between(
        &self,
        source: Peer,
        target: Peer,
        bits: u16,
        remote: &Remote,
    ) -> Finding {
        let mut tuple = tuple(source, target);
        match self.meta().accounts().classes(source.scid, target.scid) {
            Ok(classes) => (tuple.source, tuple.target) = classes,
            Err(rule) => return Finding::denied(rule),
        }
        let policy = self.between(source.snid, target.snid);
        let mut finding = policy.find_network(&tuple, remote.own_port, bits);
        if source == Peer::OUTSIDE || target == Peer::OUTSIDE {
            policy.find_outside(&tuple, remote, bits, &mut finding);
            if policy.is_named() && target == Peer::OUTSIDE && !finding.is_granted() {
                policy.find_named(source.scid, remote, bits, &mut finding);
            }
        }
        finding
    }

    /// May a datagram from `sender` be delivered to `receiver`?
    ///
    /// It may if the sender may send to the receiver, or the receiver may receive from the sender; a deny of either
    /// refuses it. Asked by the sender's node it is the question of egress: `receiver` is then [`Peer::OUTSIDE`].
    /// `remote` is where the end is that is outside. If both are zones, its own port is the receiver's.
    #[inline]
    pub fn network_datagram(&self, sender: Peer, receiver: Peer, remote: &Remote) -> Decision {
        if let Some(decision) = self.exempt_ends(sender, receiver) {
            return decision;
        }
        let forth = self.find_between(sender, receiver, SEND | REQUEST, remote);
        if forth.is_granted() && !self.meta().receive_denies {
            return self.settle(forth, false);
        }
        let back = self.find_between(receiver, sender, RECEIVE, &remote.back(sender, receiver));
        self.settle_traffic(forth.with(back), false, [sender.scid, receiver.scid])
    }

    /// The same of a datagram that reverses the addresses and ports of one that `receiver` has sent.
    ///
    /// If that request is allowed, a grant of [`REQUEST`] covers the reply, and a deny of it does not apply.
    pub fn network_reply(&self, sender: Peer, receiver: Peer, remote: &Remote) -> Decision {
        let alone = self.network_datagram(sender, receiver, remote);
        if alone.is_by_right() || !self.meta().has_requests() || sender.scid.is_exempt() {
            return alone;
        }
        let back = remote.back(sender, receiver);
        let request = self.network_datagram(receiver, sender, &back);
        if request.is_refusal() {
            // Permissive mode has logged the request, and the rule that it needs covers the reply.
            let is_denied = || {
                let finding = self.find_reply(sender, receiver, remote);
                self.settle(finding, false).reason == Reason::DeniedByRule
            };
            let is_covered = request.permit
                && (alone.reason == Reason::NoPermission || !alone.permit && !is_denied());
            if !is_covered {
                return alone;
            }
            return Decision {
                reason: Reason::NoPermission,
                ..Decision::PERMIT
            };
        }
        let finding = self
            .find_reply(sender, receiver, remote)
            .with(self.find_request(sender, receiver, remote));
        self.settle(finding, false)
    }

    /// Whether the replies from a port of one zone to another are allowed at every port of the client, so that the answer can
    /// be cached for the service. Unless it grants them by right, ask [`Self::network_reply`].
    pub fn network_replies(&self, server: Peer, client: Peer, port: u16) -> Decision {
        let remote = Remote {
            address: Address(0, 0),
            port,
            own_port: 0,
        };
        let is_zone = |end: Peer| end != Peer::OUTSIDE && !end.scid.is_exempt();
        let is_covered = is_zone(server)
            && is_zone(client)
            && self.meta().has_requests()
            && !self.meta().names_client_ports()
            && !self
                .network_datagram(client, server, &remote.reversed())
                .is_refusal();
        if is_covered {
            self.settle(self.find_reply(server, client, &remote), false)
        } else {
            self.refuse(Reason::NoPermission)
        }
    }

    /// What the rules say of a datagram as the reply to an allowed request.
    fn find_reply(&self, sender: Peer, receiver: Peer, remote: &Remote) -> Finding {
        let back = remote.back(sender, receiver);
        self.find_between(sender, receiver, SEND, remote)
            .with(self.find_between(receiver, sender, RECEIVE, &back))
            .with(self.find_request(receiver, sender, &back))
    }

    /// The grant of a request, for its reply. If it is staged, only the request is logged.
    fn find_request(&self, client: Peer, server: Peer, remote: &Remote) -> Finding {
        Finding {
            grant: self.find_between(client, server, REQUEST, remote).grant & !CONDITIONAL,
            deny: 0,
        }
    }

    /// May `initiator` have a TCP connection to `listener`? The packets of such a flow pass in both directions: the
    /// passive side asks with its peer as the initiator, the active side with itself. `remote` as for datagrams.
    #[inline]
    pub fn network_connect(&self, initiator: Peer, listener: Peer, remote: &Remote) -> Decision {
        if let Some(decision) = self.exempt_ends(initiator, listener) {
            return decision;
        }
        let bit = NetworkPermission::Connect.bit();
        let finding = self.find_between(initiator, listener, bit, remote);
        let decision = self.settle_traffic(finding, false, [initiator.scid, listener.scid]);
        if listener == Peer::OUTSIDE && self.guards_metadata(initiator.scid, remote) {
            return decision.and(|| self.metadata_service(initiator, remote));
        }
        decision
    }

    /// Whether this policy lets a zone connect to `remote` only by a rule that names it, because it is a [metadata
    /// service](Remote::is_metadata_service).
    #[inline]
    pub fn guards_metadata(&self, zone: ScId, remote: &Remote) -> bool {
        self.meta().has_safe_defaults() && zone.0 > ScId::DEFAULT.0 && remote.is_metadata_service()
    }

    /// May a zone connect to this address, if it is a [metadata service](Remote::is_metadata_service)? Its clients can pose as
    /// the node, so only a rule for that single address grants it, even to a permissive zone.
    ///
    /// Under the safe defaults, [`Self::network_connect`] includes this question. Under the former ones, only a node that has
    /// joined by its cloud identity asks it.
    #[cold]
    pub fn metadata_service(&self, client: Peer, remote: &Remote) -> Decision {
        let mut former = METADATA_ADDRESSES.iter().take(FORMER_METADATA_ADDRESSES);
        let is_known =
            self.meta().has_safe_defaults() || former.any(|known| *known == remote.address);
        if !is_known || !remote.is_metadata_service() || client.scid.0 <= ScId::DEFAULT.0 {
            return Decision::PERMIT;
        }
        let (policy, mut finding) = (self.between(client.snid, SnId::NONE), Finding::default());
        let bit = NetworkPermission::Connect.bit();
        let scid = self.class_of(client.scid);
        policy.find_outside_from(
            MAX_PREFIX,
            &tuple(Peer { scid, ..client }, Peer::OUTSIDE),
            remote,
            bit,
            &mut finding,
        );
        match finding.grant {
            0 => self.refuse(Reason::NoPermission),
            _ => self.settle(finding, false),
        }
    }

    /// Whether a rule for the pattern that the policy is [asked under](Self::named) grants a zone a connection or a request.
    #[inline]
    pub fn grants_host(&self, client: Peer, remote: &Remote, is_connection: bool) -> bool {
        let connect = NetworkPermission::Connect.bit();
        let bit = if is_connection { connect } else { REQUEST };
        let (policy, mut finding) = (self.between(client.snid, SnId::NONE), Finding::default());
        policy.find_named(client.scid, remote, bit, &mut finding);
        finding.grant != 0
    }

    /// May a datagram to a group or broadcast address leave its sender, or reach a member?
    ///
    /// No label fits a group, so one end is always [`Peer::OUTSIDE`]: the target for the sender's node, the source for
    /// a receiver's. `remote` is the group for the sender, and for a receiver the sender.
    pub fn network_multicast(&self, source: Peer, target: Peer, remote: &Remote) -> Decision {
        if source.scid.is_exempt() || target.scid.is_exempt() {
            return Decision::PERMIT;
        }
        if self.cuts_off(source, target) {
            return QUARANTINED;
        }
        let bit = NetworkPermission::Multicast.bit();
        let finding = self.find_between(source, target, bit, remote);
        self.settle_traffic(finding, false, [source.scid, target.scid])
    }

    /// May a process of ScID `subject` on this node do this to a process of ScID `target` on the same node?
    ///
    /// A zone may to its own, unless a rule denies it. Nobody but the kernel and the management looks into the
    /// management; the default zone, where administrators log in, may otherwise talk to it, and no other zone may.
    pub fn process(
        &self,
        subject: ScId,
        own_node: SnId,
        target: ScId,
        permission: ProcessPermission,
    ) -> Decision {
        if subject.is_exempt() || target == ScId::KERNEL {
            return Decision::PERMIT;
        }
        // Root keeps what the rules give it, in order to inspect and end the processes.
        let inspects = subject == ScId::DEFAULT
            && matches!(
                permission,
                ProcessPermission::Signal | ProcessPermission::Trace
            );
        if self.is_quarantined(subject, own_node)
            || !inspects && self.is_quarantined(target, own_node)
        {
            return QUARANTINED;
        }
        if target == ScId::MANAGEMENT {
            return if subject == ScId::DEFAULT && permission != ProcessPermission::Trace {
                Decision::PERMIT
            } else {
                self.refuse(Reason::NoPermission)
            };
        }
        let bits = process_bits(subject, target, permission, b"");
        self.settle(
            self.find_process(subject, own_node, target, bits),
            subject == target,
        )
    }

    /// The same for connecting or sending to an AF_UNIX socket of `target`, which is bound to `path`: rules for that
    /// name count beside the process permissions.
    pub fn unix(
        &self,
        subject: ScId,
        own_node: SnId,
        target: ScId,
        permission: ProcessPermission,
        path: &[u8],
    ) -> Decision {
        if subject.is_exempt() || target.is_exempt() {
            let asks_identity = target == ScId::MANAGEMENT
                && permission == ProcessPermission::UnixConnect
                && path == WORKLOAD_SOCKET;
            // The default zone may connect too, and the manager then explains that it has no identity.
            if asks_identity && !subject.is_exempt() && subject != ScId::DEFAULT {
                return self.identity(subject, own_node);
            }
            return self.process(subject, own_node, target, permission);
        }
        if self.is_quarantined(subject, own_node) || self.is_quarantined(target, own_node) {
            return QUARANTINED;
        }
        let bits = process_bits(subject, target, permission, path);
        let by_zone = self.find_process(subject, own_node, target, bits);
        let by_path = self.find_unix(subject, own_node, target, permission, path);
        self.settle_traffic(by_zone.with(by_path), subject == target, [subject, target])
    }

    /// May a zone ask for its identity on this node? Rules treat the workload socket as the default zone's. A `<zone>`,
    /// which is recognised by its grant of `chroot`, needs none. Accounts have no identities.
    pub fn identity(&self, zone: ScId, node: SnId) -> Decision {
        if self.is_quarantined(zone, node) {
            return QUARANTINED;
        }
        let is_account = self.meta().accounts().class_or_range_of(zone).is_some();
        if zone.is_exempt() || zone == ScId::DEFAULT || is_account {
            return self.refuse(Reason::NoPermission);
        }
        let connect = ProcessPermission::UnixConnect;
        let by_zone = self.find_process(zone, node, ScId::DEFAULT, connect.bit());
        let by_path = self.find_unix(zone, node, ScId::DEFAULT, connect, WORKLOAD_SOCKET);
        let implied = self.find_system(zone, node, CHROOT).is_granted();
        self.settle(by_zone.with(by_path), implied)
            .and(|| self.hosting(node, zone))
    }

    /// As [`Self::unix`], for a socket that systemd holds for a service that has not started. It still belongs to the default
    /// zone, and grants of its name with [`ACTIVATION`] count whichever zone they name as the owner.
    /// So do the denies for that zone.
    pub fn unix_activated(
        &self,
        subject: ScId,
        own_node: SnId,
        permission: ProcessPermission,
        path: &[u8],
    ) -> Decision {
        if subject.is_exempt() {
            return Decision::PERMIT;
        }
        if self.is_quarantined(subject, own_node) {
            return QUARANTINED;
        }
        let find = |target, bits| {
            let by_zone = self.find_process(subject, own_node, target, bits);
            by_zone.with(self.find_unix(subject, own_node, target, permission, path))
        };
        let bits_for = |target| process_bits(subject, target, permission, path);
        let mut activation = Finding::default();
        self.each_unix(subject, Name::whole(canonical(path)), |e| {
            if e.allow & ACTIVATION != 0 {
                activation.note(
                    &self.on(own_node),
                    permission.bit(),
                    e.allow,
                    e.deny,
                    e.rule,
                );
                let deny = find(e.target, bits_for(e.target)).deny;
                activation = activation.with(Finding { grant: 0, deny });
            }
        });
        // Closing `default` does not close another zone's socket, which systemd only holds.
        let bits = if activation.grant == 0 {
            bits_for(ScId::DEFAULT)
        } else {
            permission.bit()
        };
        let finding = find(ScId::DEFAULT, bits).with(activation);
        self.settle(finding, subject == ScId::DEFAULT)
    }

    /// Whether `server` may answer datagrams that `client` sends to its socket at `path`. Only a rule for the name includes
    /// the replies; a process permission has one direction, and its deny holds.
    pub fn unix_replies(&self, client: ScId, own_node: SnId, server: ScId, path: &[u8]) -> bool {
        let send = ProcessPermission::UnixSend;
        self.find_unix(client, own_node, server, send, path)
            .is_granted()
            && self.find_process(server, own_node, client, send.bit()).deny == 0
            && self
                .unix(client, own_node, server, send, path)
                .is_by_right()
    }

    /// May a process of ScID `subject` on this node change its root directory? `sys_admin` includes that.
    pub fn chroot(&self, subject: ScId, own_node: SnId) -> Decision {
        if subject.is_exempt() {
            return Decision::PERMIT;
        }
        let bits = SystemPermission::SysAdmin.bit() | CHROOT;
        let finding = self.find_system(subject, own_node, bits);
        self.settle(finding, subject == ScId::DEFAULT)
    }

    /// May a process of ScID `subject` on this node use this part of the machine, for which it has the capability?
    ///
    /// The default zone may, unless a rule denies it.
    pub fn system(&self, subject: ScId, own_node: SnId, permission: SystemPermission) -> Decision {
        if subject.is_exempt() {
            return Decision::PERMIT;
        }
        if self.is_quarantined(subject, own_node) {
            return QUARANTINED;
        }
        let implied = subject == ScId::DEFAULT;
        let finding = self.find_system(subject, own_node, permission.bit());
        if matches!(permission, SystemPermission::SetTime) && !finding.is_enforced() {
            let administers = self.find_system(subject, own_node, SystemPermission::SysAdmin.bit());
            return Self::younger(finding, self.settle(administers, implied));
        }
        self.settle(finding, implied)
    }

    /// Whether a zone's traffic with other nodes must use the tunnel. The conditions of the rule that requires it do not
    /// apply, so both ends agree whatever their clocks and phases are.
    pub fn must_encrypt(&self, zone: ScId) -> bool {
        self.meta().encrypts_all() || self.meta().encrypts() && self.has_mark(zone, ENCRYPT)
    }

    /// A permission that is younger than policies in which another one says who may: that one's `decision` holds where no
    /// enforced rule names the younger. A staged one is told of if it would come to something else.
    fn younger(staged: Finding, decision: Decision) -> Decision {
        match staged {
            // Were it enforced, it would refuse what goes ahead; with a staged grant beside it all does.
            Finding { grant, deny: 1.. } if grant != 0 || !decision.is_refusal() => {
                Decision::staged(Reason::StagedDeny, staged.deny)
            }
            // It goes ahead by this grant alone.
            Finding {
                grant: 1..,
                deny: 0,
            } if !decision.is_by_right() => Decision::staged(Reason::StagedGrant, staged.grant),
            _ => decision,
        }
    }

    /// The ends that no rule decides on. The receiver's exemption precedes the sender's: no policy cuts off management.
    #[inline]
    fn exempt_ends(&self, sender: Peer, receiver: Peer) -> Option<Decision> {
        if self.cuts_off(sender, receiver) {
            return Some(QUARANTINED);
        }
        if receiver.scid.is_exempt() {
            return Some(Decision::PERMIT);
        }
        if sender.scid == ScId::KERNEL {
            return Some(self.refuse(Reason::KernelLabel));
        }
        if sender.scid == ScId::MANAGEMENT {
            return Some(self.refuse(Reason::NoPermission));
        }
        None
    }

    /// May a process of ScID `parent` that is nobody's execute a binary labelled `binary` (0: no label), and what is it
    /// afterwards?
    pub fn transition(&self, parent: ScId, binary: ScId) -> Transition {
        self.transition_of(&Instance::NOBODYS, parent, binary)
    }

    /// The same of a process whose unit, cgroup and user are known: a transition with a condition that fits it comes before
    /// one without.
    pub fn transition_of(&self, who: &Instance<'_>, parent: ScId, binary: ScId) -> Transition {
        let unchanged = Transition {
            decision: Decision::PERMIT,
            scid: parent,
        };
        if binary == ScId::KERNEL || binary == parent || parent.is_exempt() {
            return unchanged;
        }
        let found = self.find_instance(parent, binary, who);
        match found.or_else(|| self.find_transition(parent, binary)) {
            Some((scid, rule)) => Transition {
                decision: Decision {
                    rule,
                    ..Decision::PERMIT
                },
                scid,
            },
            None if self.meta().default_allow() => unchanged,
            None => Transition {
                decision: self.refuse(Reason::NoTransition),
                scid: parent,
            },
        }
    }

    /// May this node speak for this ScID? Any node may for a ScID that no hosting rule names.
    #[inline]
    pub fn hosting(&self, node: SnId, scid: ScId) -> Decision {
        if scid.is_exempt() || !self.has_hosting(SnId::NONE, scid) || self.has_hosting(node, scid) {
            Decision::PERMIT
        } else {
            self.refuse(Reason::NotHosted)
        }
    }
}

impl Remote {
    /// The same flow, for a question in which its ends have changed places. An end outside stays the remote one.
    #[inline]
    #[must_use]
    pub fn back(self, one: Peer, other: Peer) -> Self {
        if one == Peer::OUTSIDE || other == Peer::OUTSIDE {
            self
        } else {
            self.reversed()
        }
    }
}

/// The bits of a process entry that decide a permission. `path` is the name of the AF_UNIX socket, if any.
///
/// [`CLOSED`] spares what a zone needs in order to run: its own processes, the sockets and descriptors that it gets from
/// `default`, and being managed from there.
fn process_bits(subject: ScId, target: ScId, permission: ProcessPermission, path: &[u8]) -> u16 {
    let is_spared = subject == target
        || match permission {
            ProcessPermission::UnixConnect | ProcessPermission::UnixSend => {
                target == ScId::DEFAULT && (path == WORKLOAD_SOCKET || is_zone_socket(path))
            }
            ProcessPermission::Signal | ProcessPermission::Trace => subject == ScId::DEFAULT,
            ProcessPermission::UseFd => subject == ScId::DEFAULT || target == ScId::DEFAULT,
        };
    permission.bit() | if is_spared { 0 } else { CLOSED }
}

#[inline(always)]
fn tuple(source: Peer, target: Peer) -> Tuple {
    Tuple {
        source: source.scid,
        source_node: source.snid,
        target: target.scid,
        target_node: target.snid,
    }
}
