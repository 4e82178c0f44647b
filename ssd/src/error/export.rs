//! Why an exporter's settings cannot be used.

use std::fmt::Display;

/// A file that an `[[export]]` table names is unusable.
#[derive(Debug, thiserror::Error)]
#[error("`{setting}`: {problem}")]
pub struct ExportSettingError {
    /// The key in the `[[export]]` table that names the file.
    pub setting: &'static str,
    /// What is wrong with the file.
    pub problem: String,
}

impl ExportSettingError {
    pub(crate) fn new(setting: &'static str, problem: impl Display) -> Self {
        let problem = problem.to_string();
        Self { setting, problem }
    }
}
