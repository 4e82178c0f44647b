//! What the node reports about its traffic and processes: denials, flows, lists and captures.

pub mod audit;
pub mod inspection;
