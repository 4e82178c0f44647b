// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The exit code of each error.

use std::io;

use dsi_advisor::infer::InferError;
use dsi_bootstrap::InitError;
use dsi_netlink::NetlinkError;
use dsi_storage::files::FileError;
use dsi_transport::profile::ProfileError;
use dsi_transport::tls::ConnectError;
use tonic::Code;

use super::{APPLYING, Failure};
use crate::{exit::Exit, pkcs11::TokenError};

impl Failure {
    /// The exit code for this error.
    pub fn exit(&self) -> Exit {
        match self {
            Self::Module(error) => module_exit(error),
            Self::Recovery(error) => error.exit(),
            Self::Profile {
                source: ProfileError::File(error),
                ..
            }
            | Self::SignerFile { source: error } => file_exit(error),
            Self::File(error) => file_exit(error),
            Self::Bootstrap(InitError::File(error)) => file_exit(error),
            Self::Bootstrap(InitError::Name(_)) => Exit::Usage,
            Self::CertificateEnded { .. } | Self::LoginEnded { .. } => Exit::NotPermitted,
            Self::Unreachable {
                source: ConnectError::TooOld,
                ..
            } => Exit::Failed,
            Self::Unreachable { .. } => Exit::Unreachable,
            Self::Server { action, status } => match status.code() {
                Code::Unavailable | Code::DeadlineExceeded => Exit::Unreachable,
                Code::InvalidArgument if *action == APPLYING => Exit::InvalidPolicy,
                Code::PermissionDenied | Code::Unauthenticated => Exit::NotPermitted,
                _ => Exit::Failed,
            },
            Self::Token(error) => match **error {
                TokenError::Uri { .. } => Exit::Usage,
                TokenError::WrongPin { .. } | TokenError::NoPin { .. } => Exit::NotPermitted,
                _ => Exit::Failed,
            },
            Self::KeyInToken | Self::OtherKey | Self::StdinTwice | Self::FirstLogin => Exit::Usage,
            Self::RootExists { .. } => Exit::Failed,
            Self::Label(error) => error.exit(),
            Self::SomeFiles { exit, .. } => *exit,
            Self::Diagnostics(_)
            | Self::IncludeOutside { .. }
            | Self::Compile { .. }
            | Self::NodesAtBoot { .. }
            | Self::Analysis(_)
            | Self::Import(_)
            | Self::NoLongerCompiles { .. } => Exit::InvalidPolicy,
            Self::Unanswered(cause) => match cause.exit() {
                Exit::Failed => Exit::Usage,
                other => other,
            },
            Self::Questions(_)
            | Self::NotARefusal(_)
            | Self::Replace(_)
            | Self::NoEvent { .. }
            | Self::Filter { .. }
            | Self::NameWithoutPolicy { .. }
            | Self::UnknownName { .. } => Exit::Usage,
            Self::Infer(InferError::Read { source, .. })
                if source.kind() == io::ErrorKind::PermissionDenied =>
            {
                Exit::NotPermitted
            }
            Self::Execute { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                Exit::NoCommand
            }
            Self::Execute { .. } => Exit::CannotExecute,
            Self::System { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                Exit::NotPermitted
            }
            Self::UnknownSigner { .. } | Self::SignerNamed { .. } => Exit::Usage,
            Self::NotASigner { .. } | Self::NotSubmitted { .. } => Exit::NotPermitted,
            Self::Limited => Exit::NotPermitted,
            Self::OldServers => Exit::Failed,
            Self::NotInForce { .. }
            | Self::QuarantineNotInForce { .. }
            | Self::NoQuorum { .. }
            | Self::NotConfined { .. }
            | Self::NotRestarted { .. }
            | Self::NotRejected { .. }
            | Self::StillOutside { .. }
            | Self::RejectedByTooFew { .. }
            | Self::AfterStoring { .. } => Exit::NotInForce,
            Self::NeedsSignatures { .. } => Exit::NeedsSignatures,
            Self::Profile { .. }
            | Self::NoLogin { .. }
            | Self::Provider(_)
            | Self::Settings { .. }
            | Self::Signer { .. }
            | Self::Certificate { .. }
            | Self::SignersUntrusted { .. }
            | Self::Signers(_)
            | Self::NothingToSign { .. }
            | Self::SignersNotKnown { .. }
            | Self::Untrusted { .. }
            | Self::NothingEarlier { .. }
            | Self::CutsOff { .. }
            | Self::CutsOffPorts { .. }
            | Self::CutsOffFlows { .. }
            | Self::UncheckedFlows { .. }
            | Self::Kubernetes(_)
            | Self::ConfinesLogin { .. }
            | Self::ClosesKernel { .. }
            | Self::LocksOutApplier { .. }
            | Self::ReusesScId { .. }
            | Self::NotTried { .. }
            | Self::Unconfirmed { .. }
            | Self::TakenBack { .. }
            | Self::NothingToConfirm { .. }
            | Self::NoRollbackPolicy
            | Self::NewDefaultsNotAccepted
            | Self::ServerWithFormerDefaults
            | Self::PodNetworkUnknown { .. }
            | Self::NoCanary
            | Self::Protocol { .. }
            | Self::Signing(_)
            | Self::InTheWay { .. }
            | Self::NodesAhead { .. }
            | Self::StillRejected { .. }
            | Self::NotInPhaseYet { .. }
            | Self::NotAppliedYet { .. }
            | Self::PathsFailed { .. }
            | Self::PathsUnanswered { .. }
            | Self::KeysNotInUse { .. }
            | Self::Proposal { .. }
            | Self::UnknownNode { .. }
            | Self::NotBlocked { .. }
            | Self::StillAMember { .. }
            | Self::NoIdentity { .. }
            | Self::System { .. }
            | Self::UnknownService { .. }
            | Self::Infer(_)
            | Self::JoinToken(_)
            | Self::Key(_)
            | Self::Journal(_)
            | Self::JournalHead { .. }
            | Self::Bench(_)
            | Self::Bootstrap(_) => Exit::Failed,
        }
    }
}

fn module_exit(error: &NetlinkError) -> Exit {
    match error {
        NetlinkError::ModuleNotLoaded
        | NetlinkError::NoAnswer { .. }
        | NetlinkError::Socket { .. } => Exit::Unreachable,
        NetlinkError::Permission { .. } => Exit::NotPermitted,
        _ => Exit::Failed,
    }
}

fn file_exit(error: &FileError) -> Exit {
    match error {
        FileError::Io { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
            Exit::NotPermitted
        }
        FileError::NotPrivate { .. } => Exit::NotPermitted,
        _ => Exit::Failed,
    }
}
