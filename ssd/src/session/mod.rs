//! One manager's stream.
//!
//! The next message follows from the state and from what was sent before. A new revision of the state only means that
//! it is time to look again. A slow manager therefore gets the newest data and skips what came between, and one that
//! does not read at all costs a bounded queue.

mod inbound;
mod lifecycle;
mod outbound;
mod pacing;
mod progress;
#[cfg(test)]
mod tests;

pub use lifecycle::{member, start};
