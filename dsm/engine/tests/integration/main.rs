//! Tests of the engine through its public interface.

mod assumptions;
mod counting;
mod files;
mod flow;
mod identifiers;
mod identity;
mod instance;
mod interface;
mod label;
mod machine;
mod netlink;
mod outside;
mod packet;
mod policy;
mod quarantine;
mod release;
mod seal;
mod services;
mod signers;
mod spool;
mod system_call;
mod tag;
mod text;
mod userdb;
mod version6;
