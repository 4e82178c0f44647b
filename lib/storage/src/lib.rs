//! Data at rest: atomic file writes ([`files`]), authenticated encryption ([`seal`]), and key files that are encrypted
//! for their machine ([`secrets`]).

pub mod files;
pub mod seal;
pub mod secrets;
