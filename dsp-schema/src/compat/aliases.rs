// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Aliases that keep released module paths and type names compiling. New code does not use them.

pub use super::functions::IncrementalParser as Reading;
pub use super::model::{members, names, short_form as short};
pub use crate::compile::image;
pub use crate::input::{encoding, files};
pub use fault::{Fault, FaultKind, Faults};

/// Alias of [`crate::diagnostics`].
pub mod fault {
    pub use crate::diagnostics::{
        Diagnostic as Fault, DiagnosticKind as FaultKind, Diagnostics as Faults, Id, MAX_FAULTS,
        Related,
    };
    pub use crate::language::MAX_GROUPED;
}

/// Alias of [`crate::analysis`].
pub mod foresight {
    pub use crate::analysis::*;
    pub use crate::analysis::{
        AccessRequest as Matter, AnalysisError as ForesightError, ChangeKind as What,
        Describer as Words, Operation as Deed, SetSummary as Brief,
    };
}

/// Alias of [`crate::diagnostics::render`].
pub mod report {
    pub use crate::diagnostics::render;
}
