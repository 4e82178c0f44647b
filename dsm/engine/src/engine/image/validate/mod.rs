// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Validation of a policy image. It checks every byte and stops at the first error, so the order of the checks decides
//! which error an image gives.

mod accounts;
mod broad;
mod check;
mod consistency;
mod files;
mod hosts;
mod node_limits;
mod preamble;
mod sections;

use super::error::ImageError;
use super::meta::PolicyMeta;
use consistency::Summary;

pub(super) fn validate(bytes: &[u8], for_boot: bool) -> Result<PolicyMeta, ImageError> {
    let header = preamble::read(bytes, for_boot)?;
    let meta = sections::read(bytes, &header)?;

    node_limits::check_node_limits(bytes, &meta)?;
    broad::check_broad(bytes, &meta)?;
    let summary = Summary::of(bytes, &meta)?;
    consistency::check_needs_version_6(bytes, &summary)?;
    consistency::check_needs_version_10(bytes, &summary)?;
    consistency::check_flags(&meta, &summary)?;
    consistency::check_port_prefixes(&meta, &summary)?;
    consistency::check_hostings(bytes, &meta)?;
    consistency::check_programs(bytes, &meta)?;
    consistency::check_containers(bytes, &meta)?;
    files::check_files(bytes, &summary.meta)?;
    hosts::check_grants(bytes, &meta)?;
    hosts::check_resolvers(bytes, &meta)?;
    accounts::check_ports(bytes, &meta)?;
    if meta.format >= 4 {
        consistency::check_conditions(bytes, &meta)?;
    }
    Ok(summary.meta)
}
