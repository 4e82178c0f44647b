//! The gRPC services: messages in, commands and questions out. The only place that knows both.

use dsi_proto::signers::SignersFault;
use tonic::Status;

use crate::policies::Refusal;
use crate::state::Rejection;
use crate::state::administrators::AdministratorsRejection;
use crate::state::servers::ServersRejection;
use crate::store::{ProposeError, StoreError};

pub mod admin;
mod administrators;
pub mod alarms;
pub mod certificates;
mod demands;
pub mod enrolment;
pub mod gate;
mod journal;
pub mod manager;
mod quarantine;
mod roots;
mod servers;

/// Longest message of a node that joins.
pub const MAX_JOIN: usize = 64 << 10;

/// Longest message of a manager: a full batch of audit events, each text of which is as long as it may be, is 200 KiB.
pub const MAX_FROM_MANAGER: usize = 256 << 10;

fn status_of(error: &ProposeError) -> Status {
    match error {
        ProposeError::Rejected(rejection) => status_of_rejection(rejection),
        ProposeError::Store(store @ (StoreError::NotLeading { .. } | StoreError::NoMajority)) => {
            Status::unavailable(store.to_string())
        }
        ProposeError::Store(store) => Status::internal(store.to_string()),
    }
}

fn status_of_rejection(rejection: &Rejection) -> Status {
    let message = rejection.to_string();
    match rejection {
        Rejection::TokenUnknown { .. }
        | Rejection::TokenSpent { .. }
        | Rejection::TokenExpired { .. }
        | Rejection::CertificateReplaced { .. }
        | Rejection::CertificateEnded { .. } => Status::unauthenticated(message),
        Rejection::NameTaken { .. }
        | Rejection::SnIdUsed { .. }
        | Rejection::AddressTaken { .. } => Status::already_exists(message),
        Rejection::WayBackVersion { .. } | Rejection::ConfirmsOther { .. } => {
            Status::invalid_argument(message)
        }
        Rejection::SnIdRange { .. }
        | Rejection::AddressCount { .. }
        | Rejection::AddressUnusable { .. } => Status::invalid_argument(message),
        Rejection::NoSuchName { .. }
        | Rejection::NoSuchNode { .. }
        | Rejection::NobodyWaits { .. } => Status::not_found(message),
        Rejection::SnIdMoved { .. }
        | Rejection::NodesChanged
        | Rejection::RootsChanged
        | Rejection::Overtaken => Status::aborted(message),
        Rejection::Signers(fault) => match **fault {
            SignersFault::NotAuthorised(_) | SignersFault::NotProven(_) => {
                Status::permission_denied(message)
            }
            SignersFault::ForeignCluster { .. } | SignersFault::NotNext { .. } => {
                Status::failed_precondition(message)
            }
            _ => Status::invalid_argument(message),
        },
        Rejection::Servers(rejection) => match rejection {
            ServersRejection::NameTaken { .. } | ServersRejection::AddressTaken { .. } => {
                Status::already_exists(message)
            }
            ServersRejection::TokenUnknown { .. } | ServersRejection::TokenExpired { .. } => {
                Status::unauthenticated(message)
            }
            ServersRejection::NoSuchServer { .. } => Status::not_found(message),
            ServersRejection::LastServer { .. } | ServersRejection::ArbiterThere { .. } => {
                Status::failed_precondition(message)
            }
        },
        Rejection::Administrators(rejection) => match rejection {
            AdministratorsRejection::NameTaken { .. } => Status::already_exists(message),
            AdministratorsRejection::TokenUnknown { .. }
            | AdministratorsRejection::TokenExpired { .. } => Status::unauthenticated(message),
            AdministratorsRejection::NoSuchAdministrator { .. } => Status::not_found(message),
            AdministratorsRejection::LastOfficer { .. } => Status::failed_precondition(message),
        },
        Rejection::NotAllowed(_)
        | Rejection::NotApproved { .. }
        | Rejection::OtherSource { .. } => Status::permission_denied(message),
        Rejection::SnIdsExhausted | Rejection::EpochsExhausted(_) => {
            Status::resource_exhausted(message)
        }
        Rejection::AlreadyJoined { .. }
        | Rejection::NotAttested { .. }
        | Rejection::OtherKey { .. }
        | Rejection::RotationUnderWay { .. }
        | Rejection::KeysInUse { .. }
        | Rejection::VersionNotRising { .. }
        | Rejection::Unconfirmed { .. }
        | Rejection::TakenBack { .. }
        | Rejection::NotPending { .. }
        | Rejection::WayBackElsewhere { .. }
        | Rejection::NoWayBack
        | Rejection::ForeignCluster { .. } => Status::failed_precondition(message),
    }
}

fn status_of_refusal(refusal: &Refusal) -> Status {
    use dsi_proto::policy::PolicyFault;
    let message = refusal.to_string();
    match refusal {
        Refusal::Fault(fault) if fault.is_untrusted() => Status::permission_denied(message),
        Refusal::Fault(PolicyFault::ForeignCluster { .. })
        | Refusal::CutsOff(_)
        | Refusal::LeavesOut { .. }
        | Refusal::Passed { .. } => Status::failed_precondition(message),
        Refusal::Delta(_) => Status::aborted(message),
        Refusal::Fault(_)
        | Refusal::Source(_)
        | Refusal::Compile(_)
        | Refusal::OtherImage { .. } => Status::invalid_argument(message),
    }
}
