// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Proposes rules that would allow logged denials or recorded flows. Each is as narrow as the language can express,
//! unless [`Widening`] asks for more. Files are the exception: their names change, so `paths` proposes directories.
//!
//! It never proposes:
//! - what a rule denies, or what the policy has as a learned rule in a comment,
//! - ports that vary from one connection to the next,
//! - what a node did in the name of a zone that it does not host,
//! - what the module could not authenticate in a labelled packet,
//! - outbound access because a packet from outside looks like a reply.
//!
//! A dangerous rule is added as a comment, unless [`Options::dangerous`] asks for it.
//!
//! Rules for `outside` rest on the addresses and ports that packets claim.

mod direction;
mod file_rules;
#[cfg(test)]
mod file_tests;
mod flows;
mod hosts;
#[cfg(test)]
mod lasting_tests;
mod learner;
mod occurrences;
mod protocols;
mod rejected;
mod report;
#[cfg(test)]
mod size_tests;
#[cfg(test)]
mod tests;
mod varying;
mod widening;

pub use self::{
    learner::{Learner, Options},
    report::{LearnReport, LearnedRules, remarks},
    widening::Widening,
};
