// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Signs a policy, sends it, and follows it to the nodes. Every command that activates a policy uses this.

mod options;
mod send;
mod signing;
mod step;
mod stranding;
mod watch;
mod zones;

pub use self::{
    options::{ConfirmOption, Waiting},
    send::{Delivery, Sending, take_back},
    signing::{Confirmation, Content, next_version},
    step::{Step, applied_in_words},
    stranding::{agrees, first_few},
    watch::verify,
};
