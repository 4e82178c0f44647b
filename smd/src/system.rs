//! The machine's distribution, systemd units and file labels.

pub(crate) mod distribution;
pub(crate) mod file_label;
pub(crate) mod systemctl;
pub(crate) mod units;
