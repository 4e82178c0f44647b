//! Upper bounds on a policy bundle, on the messages that carry it, and on the time to confirm it.

use std::time::Duration;

/// The maximum size of a policy image. 10^6 rules need less.
pub const MAX_IMAGE: usize = dsi_engine::image::MAX_LEN;

/// The maximum size of a policy's source. The parser accepts no larger one.
pub const MAX_SOURCE: usize = 64 << 20;

/// The maximum size of a policy's signatures.
pub const MAX_SIGNATURE: usize = 16 << 10;

/// Longest gRPC message that carries a policy.
pub const MAX_MESSAGE: usize = MAX_IMAGE + MAX_SOURCE + MAX_SIGNATURE + (64 << 10);

/// Longest gRPC message that carries a policy and its rollback policy.
pub const MAX_MESSAGE_WITH_ROLLBACK: usize = 2 * MAX_MESSAGE;

/// Longest time to confirm a policy.
pub const MAX_CONFIRM: Duration = Duration::from_secs(24 * 60 * 60);
