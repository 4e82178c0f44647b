// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The advice that follows each error as `help:`.

use std::io;

use dsi_api::journal::JournalError;
use dsi_bootstrap::InitError;
use dsi_netlink::NetlinkError;
use dsi_transport::profile::ProfileError;
use dsi_transport::tls::ConnectError;
use dsp_schema::analysis::ProposalError;
use tonic::Code;

use super::{APPLYING, EXPLAINING, Failure};
use crate::client::connection::is_interrupted;

impl Failure {
    /// Advice on how to fix the error, if the message alone is not enough.
    pub fn help(&self) -> Option<String> {
        let help = match self {
            Self::Module(NetlinkError::ModuleNotLoaded) => {
                "check whether the module is loaded with `lsmod | grep dsm`; `make module` builds it".to_owned()
            }
            Self::Profile { directory, source: ProfileError::File(error) } if error.is_not_found() => format!(
                "`dsictl login` or `dsictl cluster init` creates a profile; if yours is not in {}, set --profile or DSI_PROFILE",
                directory.display()
            ),
            Self::SignerFile { source } if source.is_not_found() => {
                "to sign policies, the profile must contain the policy signer's signer.key and anchor.der; a login has \
                 no signing key, so name yours with --signer-key".to_owned()
            }
            Self::Token(error) => return error.help(),
            Self::KeyInToken => {
                "generate a key in the token with an unused label and id (`pkcs11-tool --login --keypairgen --key-type \
                 EC:prime256v1 --label NEW --id ID`), then run `dsictl signer rotate --key 'pkcs11:object=NEW'`"
                    .to_owned()
            }
            Self::OtherKey => {
                "nothing was changed; to rotate this profile's key, omit --signer-key and unset DSI_SIGNER_KEY; to \
                 rotate the specified key, use the profile that it belongs to (--profile)"
                    .to_owned()
            }
            Self::CertificateEnded { .. } => {
                "copy the profile's admin.pem to a server, run `ssd renew-administrator admin.pem` there as root, and \
                 copy it back; or ask a security officer to remove you and add you again (`dsictl admin`)"
                    .to_owned()
            }
            Self::LoginEnded { command, .. } => format!("run `{command}`"),
            Self::FirstLogin => {
                "ask an administrator for the output of `dsictl cluster describe`, and pass it with --cluster FILE".to_owned()
            }
            Self::Unreachable { source: ConnectError::TooOld, .. } => return None,
            Self::Unreachable { management: Some(reason), .. } => format!(
                "the kernel module may have denied the connection because dsictl could not switch to the management \
                 ScID ({reason}); run dsictl as root"
            ),
            Self::Unreachable { management: None, .. } => {
                "check that ssd is running (`systemctl status ssd`) and that its address in the profile's cluster.json \
                 is correct".to_owned()
            }
            Self::Server { action, status } => match status.code() {
                Code::Unauthenticated => {
                    "this command needs an administrator certificate for this cluster (admin.pem in the profile)".to_owned()
                }
                Code::FailedPrecondition if *action == APPLYING => {
                    "check the server's state with `dsictl policy history` and `dsictl status`, then try again".to_owned()
                }
                Code::NotFound if *action == EXPLAINING => {
                    "`dsictl audit tail --replay 20` shows the newest events with their ids; older ones expire from \
                     the history ([history] in ssd.toml); to explain an event that the server does not have, \
                     use the kernel log: `journalctl -k | grep ID | dsictl explain -`"
                        .to_owned()
                }
                Code::Unavailable if is_interrupted(status) => {
                    "before you repeat the command, look for the change in `dsictl journal ls`; `dsictl status` shows \
                     the nodes' state"
                        .to_owned()
                }
                Code::Unavailable => "the connection was lost; try again".to_owned(),
                _ => return None,
            },
            Self::IncludeOutside { .. } => {
                "replace the symbolic link with the file itself: only files in or below the policy's directory are \
                 signed".to_owned()
            }
            Self::InTheWay { .. } => "nothing was written; choose an empty directory".to_owned(),
            Self::NotASigner { .. } => {
                "create a key with `dsictl signer create`, then ask a signer to add it with `dsictl signer add`".to_owned()
            }
            Self::NotSubmitted { noun, file, .. } => format!(
                "ask {} who has the role to run `dsictl {noun} sign {}`",
                if *noun == "policy" { "a signer" } else { "an administrator" },
                file.display()
            ),
            Self::SignersNotKnown { .. } => {
                "the server keeps trying; `dsictl node list` shows each node's last error".to_owned()
            }
            Self::Untrusted { .. } | Self::SignersUntrusted { .. } => {
                "do not use the server's response; compare the profile's anchor.der with another administrator's".to_owned()
            }
            Self::Proposal { source, .. } if matches!(**source, ProposalError::Foresight(_)) => {
                "one address may have too many ports; --any-port, --ipv4-networks and --ipv6-networks produce fewer \
                 rules".to_owned()
            }
            Self::Journal(JournalError::CutShort { .. } | JournalError::Rewritten { .. }) => {
                "if the servers were restored from a backup, the later entries are lost: remove journal.head from the \
                 profile to continue; otherwise the journal has been tampered with"
                    .to_owned()
            }
            Self::Journal(_) => {
                "the journal is corrupt or has been tampered with; compare it with another server's, or with a saved \
                 copy of `dsictl --json journal ls`"
                    .to_owned()
            }
            Self::NotARefusal(_) => {
                "each line of `dsictl audit tail` ends with the event id; `journalctl -k | grep dsm:` shows this \
                 node's log lines".to_owned()
            }
            Self::Label(error) => return error.help(),
            Self::UnknownService { .. } => {
                "use the name that `systemctl status` shows; an alias or a masked unit gets no zone".to_owned()
            }
            Self::Infer(error) => error.help()?.to_owned(),
            Self::Import(error) => error.help()?.to_owned(),
            Self::Unanswered(cause) => return cause.help(),
            Self::NewDefaultsNotAccepted => {
                "review the listed changes, then add --accept-new-defaults, best with --confirm-within 5m".to_owned()
            }
            Self::ServerWithFormerDefaults => {
                "upgrade the servers and the nodes first; until then, apply without --accept-new-defaults".to_owned()
            }
            Self::PodNetworkUnknown { .. } => "run `dsictl net kubernetes` first".to_owned(),
            Self::NoLongerCompiles { version, .. } => format!(
                "run `dsictl policy show {version} --xml > {version}.xml`, fix the errors, then run `dsictl policy \
                 apply {version}.xml`"
            ),
            Self::CutsOff { rules, .. } => {
                let add = match rules.as_slice() {
                    [] => String::new(),
                    rules => format!("to keep access, add {}; or ", rules.concat()),
                };
                format!(
                    "{add}use --confirm-within 2m so that all nodes roll back automatically; --force applies the \
                     policy anyway"
                )
            }
            Self::UncheckedFlows { .. } => {
                "nodes record allowed flows at the level `flows` or higher, see `dsictl audit level`; without \
                 --keep-flows, the policy is applied anyway"
                    .to_owned()
            }
            Self::CutsOffFlows { .. } => {
                "`dsictl policy learn --flows --policy FILE` adds rules for these flows; without --keep-flows, the \
                 policy is applied anyway"
                    .to_owned()
            }
            Self::CutsOffPorts { found, .. } => {
                let rules: Vec<&str> = found.iter().filter_map(|cut| cut.rule.as_deref()).collect();
                let add = match rules.as_slice() {
                    [] => String::new(),
                    rules => format!("to keep access, add {}; or ", rules.concat()),
                };
                format!(
                    "{add}narrow the rule that denies it; --force applies the policy anyway; fail_safe_ports in the \
                     server's ssd.toml lists these ports"
                )
            }
            Self::LocksOutApplier { .. } => {
                "you could then not run `dsictl` this way; leave the service that runs your commands in `default`, apply \
                 the policy from another login, or use --force"
                    .to_owned()
            }
            Self::ReusesScId { .. } => {
                "give the other zone an unused ScID, or stop these services first; --force applies the policy anyway"
                    .to_owned()
            }
            Self::NotRestarted { .. } => "see `systemctl status UNIT` on the node, and `dsictl audit tail --replay 20`".to_owned(),
            Self::Kubernetes(_) => "choose the cluster with KUBECONFIG or --kubectl, or give its networks with --pods and --services".to_owned(),
            Self::ClosesKernel { .. } => {
                "list only the other zones in `from`; or see who uses it with stage=\"audit\", and then apply the policy with \
                 --force"
                    .to_owned()
            }
            Self::ConfinesLogin { .. } => {
                "sessions inherit the zone of their login service, so administrators would lose `default`; remove or \
                 narrow the workload, or apply the policy with --force"
                    .to_owned()
            }
            Self::Unconfirmed { .. } => {
                "run `dsictl policy rollback` without a version to roll it back, or `dsictl policy confirm` to keep it".to_owned()
            }
            Self::TakenBack { version, .. } => {
                format!("`dsictl policy rollback {version}` applies it again under a new version")
            }
            Self::NoRollbackPolicy => {
                "apply the first policy without --confirm-within; in permissive mode it denies nothing".to_owned()
            }
            Self::NoCanary | Self::NothingToConfirm { .. } | Self::NothingEarlier { .. } => "`dsictl policy history` lists the stored policies".to_owned(),
            Self::NodesAhead { next, .. } => format!(
                "nothing was applied; the server's data is older than the nodes', for example after restoring an old \
                 backup: restore a newer one, or use --force to continue from the nodes' version with policy {next}"
            ),
            Self::NotInForce { .. } | Self::NotRejected { .. } => {
                "the change is stored, and an offline node gets it when it reconnects; `dsictl status` shows each \
                 node's state; --quorum accepts fewer nodes"
                    .to_owned()
            }
            Self::NoQuorum { .. } | Self::RejectedByTooFew { .. } => {
                "an offline node gets the change when it reconnects; `dsictl status` shows each node's state".to_owned()
            }
            Self::StillOutside { .. } => {
                "if the machine is still running, deny these addresses with a rule".to_owned()
            }
            Self::NotConfined { .. } => {
                "`dsictl status` shows the fix for each; --restart restarts the system services that only need a restart".to_owned()
            }
            Self::NotTried { .. } => {
                "they still run in `default`; `dsictl status` shows the fix for each, and --force confirms the policy anyway".to_owned()
            }
            Self::AfterStoring { .. } => "do not repeat the change; `dsictl status` shows each node's state".to_owned(),
            Self::StillRejected { .. } | Self::NotInPhaseYet { .. } | Self::NotAppliedYet { .. } => {
                "the server keeps trying; `dsictl node list` shows each node's last error".to_owned()
            }
            Self::Limited => "`dsictl policy show` lists your rules; --policy examines a file".to_owned(),
            Self::QuarantineNotInForce { .. } => {
                "a node gets the change when it reconnects; `dsictl status` shows each node's state".to_owned()
            }
            Self::PathsFailed { .. } => {
                "check that the peer's smd is running, and that firewalls pass the UDP ports of `dsictl net show`; if \
                 the network drops IP options, use `dsictl net set --transport auto`"
                    .to_owned()
            }
            Self::PathsUnanswered { .. } => "allow more time with --timeout, or see the log of smd on these nodes".to_owned(),
            Self::KeysNotInUse { .. } => {
                "the server continues the rotation; if a node does not respond, remove it with `dsictl node remove`, \
                 or skip it with `dsictl key rotate --force`"
                    .to_owned()
            }
            Self::NoIdentity { .. } => "`dsictl identity list` lists the zones that have one".to_owned(),
            Self::UnknownNode { .. } => "`dsictl node list` lists the nodes".to_owned(),
            Self::NotBlocked { .. } => "`dsictl net show` lists the blocked addresses; `dsictl node restore` ends a quarantine".to_owned(),
            Self::NameWithoutPolicy { .. } => "use the numeric ScID, or pass the policy with --policy FILE".to_owned(),
            Self::UnknownName { known, .. } if known.is_empty() => "the policy declares no zones".to_owned(),
            Self::UnknownName { known, .. } => format!("the policy declares: {}", known.join(", ")),
            Self::Bootstrap(InitError::Exists(_)) => {
                "a cluster's keys are never overwritten; choose other directories with --data-dir and --profile".to_owned()
            }
            Self::Execute { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                "if the file is executable, the policy may not allow this ScID to execute its label; check `dsictl \
                 label get`, the policy's transitions, and whether the zone requires signed or pinned programs"
                    .to_owned()
            }
            _ => return None,
        };
        Some(help)
    }
}
