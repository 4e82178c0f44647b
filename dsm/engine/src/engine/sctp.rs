// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Decides on SCTP associations. Two kinds of rule can allow one: `sctp`, which names both ends and the server's port, and
//! [`protocols`](super::protocols), which needs no labels and is asked for each end by itself.

use super::decide::{Decision, Peer};
use super::ids::ScId;
use super::outside::Remote;
use super::permission::{NetworkPermission, SocketPermission, ASSOCIATE, SCTP_SOCKETS};
use super::policy::{Finding, Policy};
use super::protocols::{Far, Opener, SCTP};
use super::reason::Reason;

impl Policy<'_> {
    /// Whether an `<allow>` with `sctp` names a zone, whatever the rule's conditions. The zone may then use SCTP sockets.
    #[inline]
    pub fn has_sctp_grant(&self, zone: ScId) -> bool {
        self.meta().has_sctp() && self.has_mark(zone, SCTP_SOCKETS)
    }

    /// May `client` have an association with `server`? `remote` is as for [`Self::network_connect`].
    ///
    /// A `<deny>` with `sctp` always applies. One without traffic attributes overrides the grants of `sctp`, but not those
    /// of `protocols`, whose meaning is older than labels for SCTP.
    pub fn sctp_association(&self, client: Peer, server: Peer, remote: &Remote) -> Decision {
        let far = match client == Peer::OUTSIDE || server == Peer::OUTSIDE {
            true => Far::Outside(remote.address),
            false => Far::Node,
        };
        self.sctp_association_with(client, server, remote, far)
    }

    /// The same, with the far end that the rules for `protocols` see. A packet from a node without a label is
    /// [`Peer::OUTSIDE`] for `sctp`, and [`Far::Node`] for `protocols`.
    pub fn sctp_association_with(
        &self,
        client: Peer,
        server: Peer,
        remote: &Remote,
        far: Far,
    ) -> Decision {
        if self.cuts_off(client, server) {
            return super::quarantine::REFUSAL;
        }
        if client.scid.is_exempt() || server.scid.is_exempt() {
            return Decision::PERMIT;
        }
        if let Err(rule) = self.meta().accounts().classes(client.scid, server.scid) {
            return self.settle(Finding::denied(rule), false);
        }
        let as_client = self.sctp_by_protocols(client, far, Opener::Zone);
        let as_server = self.sctp_by_protocols(server, far, Opener::Far);
        let is_denied = |it: &Decision| it.reason == Reason::DeniedByRule;
        let denied = [as_client, as_server].into_iter().find(is_denied);
        let by_protocols = match as_client.and(|| as_server) {
            both if both == Decision::PERMIT => as_client,
            both => both,
        };
        if denied.is_some() || !self.meta().has_sctp() {
            return denied.unwrap_or(by_protocols);
        }
        let Finding { grant, deny } = self.find_between(client, server, ASSOCIATE, remote);
        let ends = [client.scid, server.scid];
        self.settle(Finding { grant: 0, deny }, true).and(|| {
            if grant != 0 {
                let deny = self.deny_of_all_ports(client, server, remote);
                let decision = self.settle_protocol(Finding { grant, deny });
                return match decision.or(|| by_protocols) {
                    refusal if refusal.is_refusal() => refusal,
                    granted => (self.deny_of_protocol(client, far))
                        .and(|| self.deny_of_protocol(server, far))
                        .and(|| granted),
                };
            }
            let is_relaxed =
                || self.relaxes(ends) && ends.into_iter().any(|it| self.has_sctp_grant(it));
            Decision {
                permit: by_protocols.permit || is_relaxed(),
                ..by_protocols
            }
        })
    }

    /// What the rules with `protocols` say about one end. They do not limit `default`, or a zone with `create_unmediated`.
    pub fn sctp_by_protocols(&self, end: Peer, far: Far, opener: Opener) -> Decision {
        if end == Peer::OUTSIDE || end.scid == ScId::DEFAULT {
            return Decision::PERMIT;
        }
        let decision = match self.meta().has_protocols() {
            true => self.protocol_packet(end.scid, end.snid, SCTP, far, opener),
            false => self.refuse(Reason::NoPermission),
        };
        match decision.is_by_right() || self.is_mediated(end) {
            true => decision,
            false => Decision::PERMIT,
        }
    }

    /// What the denies with `protocols` alone say about one end. Without a grant of theirs, a staged one shows only here.
    fn deny_of_protocol(&self, end: Peer, far: Far) -> Decision {
        if !self.meta().has_protocols() || end == Peer::OUTSIDE {
            return Decision::PERMIT;
        }
        let Finding { deny, .. } =
            self.find_protocol(end.scid, end.snid, SCTP, far, Opener::Unknown);
        match deny != 0 && self.is_mediated(end) {
            true => self.settle(Finding { grant: 0, deny }, true),
            false => Decision::PERMIT,
        }
    }

    /// Whether a zone lacks `create_unmediated`.
    fn is_mediated(&self, end: Peer) -> bool {
        let any = SocketPermission::CreateUnmediated;
        self.socket(end.scid, end.snid, end.scid, any).is_refusal()
    }

    /// The rule that denies connections without naming a port. No list of TCP ports has port 0.
    fn deny_of_all_ports(&self, client: Peer, server: Peer, remote: &Remote) -> u32 {
        let remote = Remote {
            port: 0,
            own_port: 0,
            ..*remote
        };
        let connect = NetworkPermission::Connect.bit();
        self.find_between(client, server, connect, &remote).deny
    }
}
