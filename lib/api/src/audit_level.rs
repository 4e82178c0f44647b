//! Audit levels, as administrators type them and servers store them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::v1;

/// How much a node records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// No flows; denials are still logged
    Off,
    /// All flows except the allowed ones
    Denied,
    /// All flows (the default)
    Flows,
    /// All flows, each with its remote address and client port
    Connections,
    /// The same, and the programs that a zone runs and the files that it changes
    Activity,
}

impl Level {
    /// Converts a level from a protobuf message; none if it is unspecified.
    pub fn of(level: v1::AuditLevel) -> Option<Self> {
        match level {
            v1::AuditLevel::Unspecified => None,
            v1::AuditLevel::Off => Some(Self::Off),
            v1::AuditLevel::Denied => Some(Self::Denied),
            v1::AuditLevel::Flows => Some(Self::Flows),
            v1::AuditLevel::Connections => Some(Self::Connections),
            v1::AuditLevel::Activity => Some(Self::Activity),
        }
    }
}

impl From<Level> for v1::AuditLevel {
    fn from(level: Level) -> Self {
        match level {
            Level::Off => Self::Off,
            Level::Denied => Self::Denied,
            Level::Flows => Self::Flows,
            Level::Connections => Self::Connections,
            Level::Activity => Self::Activity,
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::Denied => "denied",
            Self::Flows => "flows",
            Self::Connections => "connections",
            Self::Activity => "activity",
        })
    }
}
