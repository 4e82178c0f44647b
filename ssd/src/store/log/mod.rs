//! Entries of the Raft log: their types, their encoding, and their encryption for an arbiter.

pub mod sealing;
pub mod types;
pub mod wire;
