//! Puts processes and containers into their zones, and reports those that are outside them.

pub(crate) mod containers;
pub mod scan;
