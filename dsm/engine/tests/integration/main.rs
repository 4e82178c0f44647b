//! Tests of the engine through its public interface.

mod counting;
mod files;
mod identifiers;
mod identity;
mod instance;
mod label;
mod machine;
mod outside;
mod packet;
mod policy;
mod release;
mod signers;
mod version6;
