//! Policy deltas: a policy encoded as its difference from another. An administrator or a server creates one
//! ([`make()`]), and servers and managers apply it ([`apply()`]). Servers store deltas, so applying one must give the
//! same result in every release. `docs/internals/policy-delta.md` describes the format.
//!
//! The result is not trusted: [`crate::policy::verify`] checks it like any other policy. The cost of applying a delta
//! is bounded by [`MAX_IMAGE`](crate::policy::MAX_IMAGE), its own length and that of its base, each section of which is
//! read once. The kernel never sees a delta.

mod apply;
mod make;
mod parts;
mod request;

pub use apply::{DeltaError, apply, edits};
pub use make::make;
pub use parts::{MAX_DELTA, PATIENCE, Parts, SHORT_POLICY, is_worth_it};
pub use request::{shortened, shortened_within};
