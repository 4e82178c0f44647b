// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Parses the bytes of a document into its model, or reports all of its errors. Parsing stops at the first error only
//! if the text is not XML. It accepts nothing that `dsp.xsd` rejects.
//!
//! Nesting needs no limit of its own. Neither the XML parser nor this reader recurses, and an element below a rule's
//! values is an unknown element, which is not entered.

mod access;
mod accounts;
mod containers;
mod declarations;
mod document;
mod elements;
mod files;
mod groups;
mod hosts;
mod includes;
mod incremental;
mod kernel;
mod nodes;
mod process;
mod protocols;
mod reader;
mod root;
mod rules;
mod sets;
mod short_form;
mod unselected;
mod values;

pub(crate) use elements::Value;
pub(crate) use hosts::MAX_RESOLVERS;
pub use incremental::IncrementalPolicy;
pub(crate) use reader::Reader;
pub(crate) use values::Zone;
