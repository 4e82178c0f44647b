//! The numbers of the `dsi` generic netlink family, as specified in `proto/netlink/dsi.yaml`.
//!
//! `make reference` generates the operations and attributes from it, into the engine, which the module shares. Tests
//! compare the rest.

use std::fmt;

pub(crate) use dsi_engine::netlink::numbers::*;

/// Name under which the module registers its family.
pub const FAMILY: &str = "dsi";
/// Version of the family that this client speaks.
pub const FAMILY_VERSION: u8 = 1;
/// Multicast group on which denials are published.
pub const GROUP_AUDIT: &str = "audit";
/// Multicast group on which the module asks about containers.
pub const GROUP_CONTAINERS: &str = "containers";
/// Multicast group on which the module requests keys.
pub const GROUP_KEYS: &str = "keys";
/// Multicast group on which the module copies DNS replies, and asks about addresses.
pub const GROUP_HOSTS: &str = "hosts";
/// Multicast group on which the module notifies the manager of recorded denials, and of a new policy.
pub const GROUP_RECORDS: &str = "records";

/// Declares an enumeration of the specification; numbers that a newer module may send are kept as they are.
macro_rules! enumeration {
    ($(#[$meta:meta])* $type:ident { $($(#[$doc:meta])* $variant:ident = $number:literal $name:literal,)+ }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum $type {
            $($(#[$doc])* $variant,)+
            /// A value that this build does not know: the module is newer.
            Other(u32),
        }

        impl $type {
            #[cfg(test)]
            pub(crate) const TABLE: &'static [(&'static str, u64)] = &[$(($name, $number),)+];

            /// The value with this number.
            pub fn from_number(number: u32) -> Self {
                match number {
                    $($number => Self::$variant,)+
                    other => Self::Other(other),
                }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$variant => f.write_str($name),)+
                    Self::Other(number) => write!(f, "unknown-{number}"),
                }
            }
        }
    };
}

enumeration! {
    /// Whether the module enforces denials or only audits them.
    Mode {
        /// No policy is installed and the node is not enrolled: everything passes.
        NoPolicy = 0 "no-policy",
        /// Denials are logged, but not enforced.
        Permissive = 1 "permissive",
        /// Denials are enforced.
        Enforcing = 2 "enforcing",
        /// The node is enrolled but has no policy: everything except management is denied.
        Closed = 3 "closed",
    }
}

enumeration! {
    /// Why a packet or an operation was, or would have been, denied.
    Reason {
        /// The access was allowed.
        None = 0 "none",
        /// No rule of the policy names the permission, and the policy's default is to deny.
        NoPermission = 1 "no-permission",
        /// A rule denies the access.
        DeniedByRule = 2 "denied-by-rule",
        /// The packet carries no label.
        NoLabel = 3 "no-label",
        /// The label is malformed.
        BadLabel = 4 "bad-label",
        /// The label's authentication code is wrong.
        BadMac = 5 "bad-mac",
        /// The label names another node than the one that has the source address.
        WrongSource = 6 "wrong-source",
        /// The packet's source or destination address belongs to no node in the node map, as happens behind NAT.
        UnknownNode = 7 "unknown-node",
        /// The label's key epoch is neither the current nor the previous one.
        UnknownEpoch = 8 "unknown-epoch",
        /// The sending node may not host the ScID in the packet's label.
        NotHosted = 9 "not-hosted",
        /// No transition from the parent's ScID to the binary's.
        NoTransition = 10 "no-transition",
        /// A packet is labelled with the kernel's own ScID, which is valid only on a reset or acknowledgement without
        /// payload.
        KernelLabel = 11 "kernel-label",
        /// The node is enrolled and has no policy yet.
        NoPolicy = 12 "no-policy",
        /// The kernel could not keep the state that a check needs.
        NoMemory = 13 "no-memory",
        /// A TCP segment belongs to a connection whose handshake the module has not seen.
        NotBound = 14 "not-bound",
        /// An exec that would change the ScID of a process that is traced, shares state, or has `no_new_privs`.
        UnsafeExec = 15 "unsafe-exec",
        /// A zone's packet has an IP source route.
        SourceRoute = 16 "source-route",
        /// The access was allowed, but a staged rule would deny it.
        StagedDeny = 17 "staged-deny",
        /// The access was allowed only by a staged rule.
        StagedGrant = 18 "staged-grant",
        /// The policy requires encryption, and the packet is outside the tunnel.
        Plaintext = 19 "plaintext",
        /// The zone executes only signed or pinned programs, and this one is neither.
        UnverifiedProgram = 20 "unverified-program",
        /// The policy selects containers, and the manager has not said which zone this one is in.
        UnclassifiedContainer = 21 "unclassified-container",
        /// The other end has an address of a quarantined or removed node.
        BlockedNode = 22 "blocked-node",
        /// One of the zones, or the zone whose file it is, is in quarantine.
        Quarantined = 23 "quarantined",
        /// The access was allowed, and recorded because the zone has the audit level `activity`.
        Activity = 24 "activity",
    }
}

enumeration! {
    /// The class of rule that an access was checked against.
    Class {
        /// Socket permissions.
        Socket = 0 "socket",
        /// Network permissions.
        Network = 1 "network",
        /// Transitions at exec.
        Transition = 2 "transition",
        /// Process permissions.
        Process = 3 "process",
        /// System permissions.
        System = 4 "system",
        /// File rules.
        File = 5 "file",
    }
}

/// The operation's name, for messages.
pub(crate) fn operation_name(number: u8) -> &'static str {
    let found = operation::NAMES.iter().find(|(_, n)| *n == number);
    found.map_or("?", |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Deserialize)]
    struct Spec {
        definitions: Vec<Definition>,
    }

    #[derive(Deserialize)]
    struct Definition {
        name: String,
        entries: Vec<String>,
    }

    fn spec() -> Spec {
        serde_saphyr::from_str(include_str!("../../../proto/netlink/dsi.yaml"))
            .expect("dsi.yaml is a netlink specification")
    }

    #[test]
    fn enumerations_are_those_of_the_specification() {
        let phases: Vec<(&str, u64)> = dsi_engine::Phase::ALL
            .iter()
            .map(|phase| (phase.name(), phase.number().into()))
            .collect();
        let ours: &[(&str, &[(&str, u64)])] = &[
            ("phase", &phases),
            ("mode", Mode::TABLE),
            ("reason", Reason::TABLE),
            ("class", Class::TABLE),
        ];
        let spec = spec();
        assert_eq!(spec.definitions.len(), ours.len(), "definitions");
        for definition in &spec.definitions {
            let theirs: Vec<(&str, u64)> = definition
                .entries
                .iter()
                .map(String::as_str)
                .zip(0..)
                .collect();
            let mine = ours
                .iter()
                .find(|(n, _)| *n == definition.name)
                .expect("enumeration");
            assert_eq!(theirs, mine.1, "enumeration {}", definition.name);
        }
    }

    #[test]
    fn a_value_of_a_newer_module_is_kept() {
        assert_eq!(Reason::from_number(5), Reason::BadMac);
        assert_eq!(Reason::from_number(99).to_string(), "unknown-99");
    }
}
