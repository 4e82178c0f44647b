// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What each reason of a refusal means, and what to look at, for somebody who has been woken by it.

use dsi_engine::Reason;

use crate::event::Refusal;

/// A reason in words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meaning {
    /// What it says of the packet or the act.
    pub says: &'static str,
    /// What to look at; nothing where a rule settles it.
    pub check: Option<&'static str>,
}

/// What the reason of a refusal means.
pub fn meaning(refusal: &Refusal) -> Meaning {
    let Some(reason) = refusal.cause() else {
        return match refusal.reason.as_str() {
            "lost" => Meaning {
                says: "no refusal: what was lost before it reached the server, of which only the number is known",
                check: Some(
                    "the node's own log: `dmesg | grep dsm:`; a manager keeps 16,384 events while it has no server",
                ),
            },
            "unconfined" => Meaning {
                says: "no refusal: the process runs outside of the zone that a workload selects it for",
                check: Some("`dsictl status` names the unit; restart it"),
            },
            "spent-token" => Meaning {
                says: "somebody came with the node's token after it was used",
                check: Some(
                    "`dsictl journal ls` says from where the first one joined; if that was not the node, remove it",
                ),
            },
            "other-source" => Meaning {
                says: "somebody came with the node's token or key from an address that the node does not call from",
                check: Some(
                    "has the node moved? Then make a token with `--from`. If not, its token or key was copied",
                ),
            },
            "other-address" => Meaning {
                says: "somebody came with the node's token and named an address that the token is not for",
                check: Some(
                    "`smd join --address` on the node; if nobody has run that, the token was copied",
                ),
            },
            "not-attested" => Meaning {
                says: "somebody came with the node's token and is another machine, or has started with something else",
                check: Some(
                    "the server's log says which; was firmware, boot loader or kernel changed since `smd tpm`?",
                ),
            },
            "replaced-certificate" => Meaning {
                says: "somebody came to the server by a certificate of the node that the node has replaced",
                check: Some(
                    "was the node set back to an earlier state (a snapshot, a backup)? Then `dsictl node join-token NODE --again` \
                     lets it in again. If not, its key was copied: find out from where, and treat the node as broken into",
                ),
            },
            _ => Meaning {
                says: "this dsictl does not know the reason: the node runs a newer dsm",
                check: Some("use the dsictl of that version"),
            },
        };
    };
    let (says, check) = match reason {
        Reason::None => ("it was not refused", None),
        Reason::NoPermission if refusal.permission == "use_credentials" => (
            "it would act with credentials that another zone's process made, which no rule can allow",
            Some(
                "the program hands io_uring credentials from one zone to another; let each zone make its own",
            ),
        ),
        Reason::NoPermission => (
            "no rule of the policy grants it, and what no rule names is denied",
            None,
        ),
        Reason::DeniedByRule => ("a rule of the policy denies it", None),
        Reason::NoLabel if crate::questions::is_for_the_rules(refusal) => (
            "it came without a label, so its sender is outside to the policy, and no rule lets him in",
            Some(
                "if the sender is a node of the cluster: `dsictl status` shows whether its module labels, `dsictl node \
                 list` whether its address is known; routers and firewalls on the way may drop or strip IP options",
            ),
        ),
        Reason::NoLabel => (
            "a part of a packet that a raw socket sent in pieces: it can carry no label, and might become a part of \
             another zone's packet",
            Some("let the program send smaller packets, or leave cutting them up to the kernel"),
        ),
        Reason::BadLabel if refusal.class == "transition" => (
            "the binary's label (security.dsi) cannot be read",
            Some(
                "`dsictl label get FILE` on that node; then `dsictl label set` or `rm`, and ask who wrote it",
            ),
        ),
        Reason::BadLabel => (
            "its label is malformed, there twice, or of an unknown version",
            Some(
                "a device on the way that rewrites packets; `dsictl status` for nodes with another version of dsm; \
                 otherwise somebody forges labels",
            ),
        ),
        Reason::BadMac => (
            "the code in its label does not verify: the label was not made for this packet with the keys of the node \
             that it names",
            Some(
                "NAT or a proxy between the nodes changes addresses or ports; `dsictl status` shows key epochs that \
                 differ; otherwise a forged or copied packet: look at who can send with that source address",
            ),
        ),
        Reason::WrongSource => (
            "its label names another node than the one whose address it comes from",
            Some(
                "`dsictl node list`: has the address moved from one node to another? Otherwise the address or the label \
                 is forged",
            ),
        ),
        Reason::UnknownNode => (
            "one of its ends has an address that is no node's, so who uses it is outside to the policy, whatever the \
             label claims",
            Some(
                "`dsictl node list`: NAT between the nodes, an address that a node has not told its manager of, or a \
                 node that was removed",
            ),
        ),
        Reason::UnknownEpoch => (
            "its label was made with keys of an epoch that this node has not, or no longer",
            Some(
                "`dsictl status` shows each node's key epoch: one that missed a change of keys gets them when its manager \
                 is back; otherwise somebody sends old packets again",
            ),
        ),
        Reason::NotHosted => (
            "hosting rules say which nodes may speak for the zone, and this one is not among them",
            Some(
                "should the zone run there at all? If not, ask that node what runs as it (`dsictl ps`): it may have been \
                 broken into",
            ),
        ),
        Reason::NoTransition => (
            "no transition says what a process of this zone becomes by executing a binary with this label",
            None,
        ),
        Reason::KernelLabel => (
            "its label says that a kernel sent it, and kernels send no such packets",
            Some(
                "somebody makes labels with that node's keys: treat the node as broken into (`dsictl node remove`)",
            ),
        ),
        Reason::NoPolicy => (
            "the node is enrolled and has no policy yet, so it refuses everybody but the management",
            Some(
                "`dsictl status`: is its manager connected, was a policy refused, was one ever applied?",
            ),
        ),
        Reason::NoMemory => (
            "the kernel had no memory for what the decision needs, and refuses what it does not know",
            Some(
                "memory on that node (`free -m`, `dmesg`); sockets that were made then have to be made anew",
            ),
        ),
        Reason::NotBound => (
            "its label is not the one that its connection was opened with, or the connection is not known",
            Some(
                "connections from before the module or the node was restarted have to be opened anew; otherwise somebody \
                 puts packets into another's connection",
            ),
        ),
        Reason::UnsafeExec => (
            "the program would get another zone while somebody else has a hold on the process: it is traced, shares \
             memory or its working directory, runs under no_new_privs or in a user namespace of its own; or the path of a \
             workload with the program's name cannot be resolved",
            Some(
                "start it without a debugger, as a service of the node's systemd or from a process that is in the zone \
                 already",
            ),
        ),
        Reason::SourceRoute => (
            "it has a source route, so it ends elsewhere than its destination says",
            Some("take the option IP_OPTIONS or the routing header out of the program"),
        ),
        Reason::StagedDeny => (
            "it went ahead, and a deny that is staged for the audit would refuse it",
            Some("if it should go on, narrow the deny; if not, take stage=\"audit\" out of it"),
        ),
        Reason::StagedGrant => (
            "it went ahead by a grant that is staged for the audit, and by no other",
            Some(
                "if it should go on, take stage=\"audit\" out of the grant, or have `dsictl policy learn` write a narrower \
                 one; if not, take the grant out",
            ),
        ),
    };
    Meaning { says, check }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_has_words_of_its_own_and_those_no_rule_settles_say_what_to_look_at() {
        let mut said = std::collections::BTreeSet::new();
        for reason in Reason::ALL {
            let refusal = Refusal {
                reason: reason.name().to_owned(),
                ..Refusal::default()
            };
            let meaning = meaning(&refusal);
            assert!(said.insert(meaning.says), "{}", reason.name());
            let settled = matches!(
                reason,
                Reason::None | Reason::NoPermission | Reason::DeniedByRule | Reason::NoTransition
            );
            assert_eq!(meaning.check.is_none(), settled, "{}", reason.name());
        }
        for reason in [
            "lost",
            "unconfined",
            "replaced-certificate",
            "spent-token",
            "other-source",
            "other-address",
            "not-attested",
            "from-the-future",
        ] {
            let refusal = Refusal {
                reason: reason.to_owned(),
                ..Refusal::default()
            };
            assert!(said.insert(meaning(&refusal).says));
        }
    }
}
