//! Module paths of earlier releases.

pub use dsi_harness::*;

pub use crate::scenarios::{shop, two_operators as scenario};
pub use crate::support::{
    deployment as control, enrol, label, machines, packages as installation, policies as regime,
    probe, signer, traffic,
};

/// The developer's shell, for this crate's suites.
pub mod shell {
    use dsi_harness::{Need, TestResult};

    /// See [`dsi_harness::shell::run`].
    pub fn run(
        names: &str,
        needs: &[Need],
        no_build: bool,
        input: impl std::io::BufRead,
    ) -> TestResult {
        dsi_harness::shell::run(
            "newest",
            crate::suites::choice(Some(names)),
            names,
            needs,
            no_build,
            input,
        )
    }
}
