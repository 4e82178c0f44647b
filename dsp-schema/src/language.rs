// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The XML schema of the policy language, its namespace, and the size limits that several stages share.

/// The XML schema, normative for the shape of a document.
pub const XSD: &str = include_str!("../dsp.xsd");
/// The namespace of every element of a DSP.
pub const NAMESPACE: &str = "urn:dsi:dsp:1";
/// Bytes of the largest document that is read.
pub const MAX_SOURCE_LEN: usize = 64 << 20;
/// Characters of the longest name of a zone or node, and of the longest id of a rule.
pub const MAX_NAME: usize = 64;

/// The name of the built-in zone for containers that no workload selects. No release has let a policy declare a name with `/`.
pub const UNSELECTED: &str = "dsi/unselected";

/// Most members that may be copied out of all groups and sets together, nested ones included; a bound on memory.
pub const MAX_GROUPED: usize = 4_000_000;
