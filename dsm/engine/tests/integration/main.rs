//! Tests of the engine through its public interface.

mod counting;
mod identifiers;
mod instance;
mod label;
mod outside;
mod policy;
mod signers;
mod version6;
