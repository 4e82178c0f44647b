//! What the node reports about its traffic and processes: denials, flows, lists and captures.

pub(crate) mod audit;
pub(crate) mod inspection;
