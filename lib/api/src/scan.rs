//! The report of a manager's process scan.

use crate::v1::{ProcessScan, UnconfinedCause};

impl ProcessScan {
    /// The error of a first scan that takes too long. The manager reports again when it has ended.
    pub const UNFINISHED: &str = "the scan has not finished yet";

    /// Whether the scan succeeded and found every process in its zone.
    pub fn is_clean(&self) -> bool {
        self.processes == 0 && self.units.is_empty() && self.error.is_empty()
    }
}

impl UnconfinedCause {
    /// The name, in logs and JSON, of the reason why a process is outside its zone.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "unspecified",
            Self::Connected => "connected",
            Self::Traced => "traced",
            Self::PartlySelected => "partly-selected",
            Self::NotAService => "not-a-service",
            Self::Label => "label",
            Self::OtherZone => "other-zone",
            Self::Unconfirmed => "unconfirmed",
            Self::Refused => "refused",
            Self::OtherName => "other-name",
            Self::AfterExec => "after-exec",
            Self::Unselected => "unselected",
        }
    }
}
