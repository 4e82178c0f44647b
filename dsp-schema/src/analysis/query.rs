// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A question of any kind, as the command line and files of expectations ask it.

use super::files::FileQuestion;
use super::protocols::ProtocolQuestion;
use super::question::{Question, When, Within};

/// What a [`Query`] asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topic {
    /// A permission, or where a process runs.
    Access(Question),
    /// An access to a file.
    File(FileQuestion),
    /// The packets or sockets of an IP protocol.
    Protocol(ProtocolQuestion),
    /// An SCTP association, spelled as a connection. [`Compiled::answer_association`](super::Compiled::answer_association)
    /// answers it.
    Association(Question),
    /// A chain of links from one zone to another.
    Reach(super::ReachQuestion),
}

/// A question, with all that limits it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// What is asked.
    pub topic: Topic,
    /// The phase, time and process that the question is limited to.
    pub when: When,
    /// The sets, host and node that the question is limited to.
    pub within: Within,
    /// If the question names a group, the members that this query is about, such as `web -> db`.
    pub members: Option<String>,
}

/// A line of a file of expectations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedAnswer {
    /// The line number.
    pub line: usize,
    /// The line as it was written, without comments.
    pub text: String,
    /// Whether the access is expected to be allowed.
    pub allowed: bool,
    /// The question.
    pub query: Query,
}
