// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The integration tests of `dsp-schema`, in one binary because linking is slow.

mod accounts;
mod analysis;
mod analysis_short_form;
mod broad;
mod containers;
mod defaults;
mod diagnostics;
mod docs;
mod examples;
mod files;
mod groups;
mod hosts;
mod incremental;
mod input;
mod kernel;
mod lockout;
mod network;
mod nodes;
mod parts;
mod permissive_zones;
mod programs;
mod properties;
mod protocols;
mod reach;
mod sctp;
mod sets;
mod short_form;
mod strict;
mod support;
mod warnings;
mod xsd;
