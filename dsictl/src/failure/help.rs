// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The advice that follows each error as `help:`.

use std::io;

use dsi_netlink::NetlinkError;
use dsi_transport::profile::ProfileError;
use dsp_schema::foresight::ProposalError;
use ssd::{bootstrap::InitError, journal::Fault};
use tonic::Code;

use super::{APPLYING, EXPLAINING, Failure};

impl Failure {
    /// What to do about it, if there is more to say than the sentence says.
    pub fn help(&self) -> Option<String> {
        let help = match self {
            Self::Module(NetlinkError::ModuleNotLoaded) => {
                "the module is built by `make module`; `lsmod | grep dsm` shows whether it is loaded".to_owned()
            }
            Self::Profile { directory, source: ProfileError::File(error) } if error.is_not_found() => format!(
                "`dsictl cluster init` makes a profile; if yours is not in {}, name it with --profile or DSI_PROFILE",
                directory.display()
            ),
            Self::SignerFile { source } if source.is_not_found() => {
                "only a profile that holds the policy signer's signer.key and anchor.der can sign policies".to_owned()
            }
            Self::Token(error) => return error.help(),
            Self::KeyInToken => {
                "make one there (`pkcs11-tool --login --keypairgen --key-type EC:prime256v1 --label NEW --id ID`, label and id \
                 being no other key's), and name it: `dsictl signer rotate --key 'pkcs11:object=NEW'`"
                    .to_owned()
            }
            Self::OtherKey => {
                "nothing was changed; leave out --signer-key, and unset DSI_SIGNER_KEY, to change the profile's own key; to have \
                 another one in the place of the named key, run it with the profile that this is the key of (--profile)"
                    .to_owned()
            }
            Self::CertificateEnded { .. } => {
                "take the profile's admin.pem to one of the servers, where root renews it (`ssd renew-administrator admin.pem`), and \
                 back; or have a security officer remove you and add you again (`dsictl admin`)"
                    .to_owned()
            }
            Self::Unreachable { management: Some(reason), .. } => format!(
                "the kernel module is loaded and may have refused the connection, for dsictl could not take \
                 management's ScID ({reason}); run it as root"
            ),
            Self::Unreachable { management: None, .. } => {
                "is ssd running there? `systemctl status ssd`, and its address in the profile's cluster.json".to_owned()
            }
            Self::Server { action, status } => match status.code() {
                Code::Unauthenticated => {
                    "this needs an administrator's certificate of this cluster (admin.pem of the profile)".to_owned()
                }
                Code::FailedPrecondition if *action == APPLYING => {
                    "`dsictl policy history` and `dsictl status` show what the server holds; then try again".to_owned()
                }
                Code::NotFound if *action == EXPLAINING => {
                    "`dsictl audit tail --replay 20` shows the newest with their ids; of older ones the server keeps two \
                     files ([audit] in ssd.toml). A line of the kernel's log is explained without the server having it: \
                     `journalctl -k | grep ID | dsictl explain -`"
                        .to_owned()
                }
                Code::Unavailable => "the connection broke; try again".to_owned(),
                _ => return None,
            },
            Self::IncludeOutside { .. } => {
                "put the file itself there, not a link: what is signed has to be what lies beside the policy".to_owned()
            }
            Self::InTheWay { .. } => "nothing was written; name an empty directory".to_owned(),
            Self::NotASigner { .. } => {
                "`dsictl signer create` makes a key, and a signer adds it with `dsictl signer add`".to_owned()
            }
            Self::SignersNotKnown { .. } => {
                "the server goes on telling them; `dsictl node list` shows what went wrong on a node".to_owned()
            }
            Self::Untrusted { .. } | Self::SignersUntrusted { .. } => {
                "do not use it; compare the profile's anchor.der with that of another administrator".to_owned()
            }
            Self::Proposal { source, .. } if matches!(**source, ProposalError::Foresight(_)) => {
                "there may be too many ports of one address: --any-port, --ipv4-networks and --ipv6-networks make fewer rules".to_owned()
            }
            Self::Journal(Fault::CutShort { .. } | Fault::Rewritten { .. }) => {
                "was the servers' store restored from a backup? Then what was done since is in nobody's journal: remove \
                 journal.head from the profile to go on from here; if it was not, somebody has tampered with it"
                    .to_owned()
            }
            Self::Journal(_) => {
                "somebody has tampered with it, or the file is damaged; compare it with what another server has, or with a \
                 copy of `dsictl --json journal ls`"
                    .to_owned()
            }
            Self::NotARefusal(_) => {
                "an event's id ends each line of `dsictl audit tail`; `journalctl -k | grep dsm:` shows the lines of this node".to_owned()
            }
            Self::Label(error) => return error.help(),
            Self::Infer(error) => error.help()?.to_owned(),
            Self::Unanswered(cause) => return cause.help(),
            Self::NoLongerCompiles { version, .. } => format!(
                "`dsictl policy show {version} --xml > {version}.xml`, mend it, and `dsictl policy apply {version}.xml`"
            ),
            Self::CutsOff { rules, .. } => {
                let add = match rules.as_slice() {
                    [] => String::new(),
                    rules => format!("this would keep it: {}; or ", rules.concat()),
                };
                format!(
                    "{add}let all nodes go back by themselves: --confirm-within 2m; --force applies it all the same"
                )
            }
            Self::CutsOffPorts { found, .. } => {
                let rules: Vec<&str> = found.iter().filter_map(|cut| cut.rule.as_deref()).collect();
                let add = match rules.as_slice() {
                    [] => String::new(),
                    rules => format!("this would keep it: {}; or ", rules.concat()),
                };
                format!(
                    "{add}narrow what denies it; --force applies the policy all the same; which ports they are says \
                     fail_safe_ports in the server's ssd.toml"
                )
            }
            Self::ConfinesLogin { .. } => {
                "sessions inherit the zone of their login service, so administrators would lose `default`; remove or \
                 narrow the workload, or apply the policy with --force"
                    .to_owned()
            }
            Self::Unconfirmed { .. } => {
                "`dsictl policy rollback` without a version takes it back, `dsictl policy confirm` keeps it".to_owned()
            }
            Self::TakenBack { version, .. } => {
                format!("`dsictl policy rollback {version}` brings it back under a new version")
            }
            Self::NoWayBack => {
                "apply a first policy without --confirm-within; in permissive mode it refuses nothing".to_owned()
            }
            Self::NoCanary | Self::NothingToConfirm { .. } | Self::NothingEarlier { .. } => "`dsictl policy history` lists what there is".to_owned(),
            Self::NoArbiters => "upgrade all servers first".to_owned(),
            Self::NoCanaries => {
                "bring the server up to date, or have all nodes go back by themselves: --confirm-within 2m".to_owned()
            }
            Self::NodesAhead { next, .. } => format!(
                "nothing was applied; its data are older than those of the nodes, as after an old backup: restore a newer one, \
                 or go on from the nodes' with --force, which makes this policy {next}"
            ),
            Self::NotInForce { .. } | Self::NoQuorum { .. } => {
                "`dsictl status` shows each node's state; a node that comes back gets the policy by itself".to_owned()
            }
            Self::NotToldYet { .. } | Self::NotInPhaseYet { .. } => {
                "the server goes on telling them; `dsictl node list` shows what went wrong on a node".to_owned()
            }
            Self::KeysNotInUse { .. } => {
                "the server goes on by itself; a node that stays silent is expelled with `dsictl node remove`, or left \
                 behind with `dsictl key rotate --force`"
                    .to_owned()
            }
            Self::UnknownNode { .. } => "`dsictl node list` shows the nodes".to_owned(),
            Self::NameWithoutPolicy { .. } => "give the number, or the policy with --policy FILE".to_owned(),
            Self::UnknownName { known, .. } if known.is_empty() => "it names no context at all".to_owned(),
            Self::UnknownName { known, .. } => format!("it names {}", known.join(", ")),
            Self::Bootstrap(InitError::Exists(_)) => {
                "a cluster's keys are never overwritten: --data-dir and --profile name other directories".to_owned()
            }
            Self::Execute { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                "if the file may be executed, then its label may not be under this ScID: `dsictl label get`, and the \
                 policy's transitions"
                    .to_owned()
            }
            _ => return None,
        };
        Some(help)
    }
}
