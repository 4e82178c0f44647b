// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Policy analysis: what a policy would decide, before any node has it. It parses and answers questions ([`Query`]), lists
//! every decision in which two policies differ ([`PolicyDifference`]), and proposes the narrowest rules that allow a
//! denied access ([`Compiled::propose`]).
//!
//! **Invariant.** Every answer comes from the engine: the functions that the kernel calls, applied to the compiled
//! image. This module only chooses the questions to evaluate (`partition`) and describes the results.

mod accounts;
mod allow;
mod answer;
mod associations;
mod change;
mod claims;
mod comparison;
mod compiled;
mod containers;
mod decisions;
mod describe;
mod explain;
mod extent;
mod files;
mod grant;
mod hosts;
pub mod identities;
mod insert;
mod interfaces;
mod lockout;
mod nodes;
mod operation;
mod pairs;
mod partition;
mod paths;
mod processes;
mod programs;
mod proposal;
mod protocols;
mod query;
mod question;
mod reach;
mod set;
mod set_index;
mod sets;
mod space;
mod syntax;
mod workloads;

pub use accounts::AccountsChange;
pub use answer::{Answer, Case, Finding, Step, Verdict};
pub use change::{Change, ChangeKind, Setting};
pub use comparison::{PolicyChange, PolicyDifference};
pub use compiled::{AnalysisError, Compiled};
pub use containers::container_changes;
pub use describe::{Describer, SetSummary, Span};
pub use files::{
    FileAnalysis, FileAnswer, FileCase, FileCause, FileChange, FileFinding, FileOwner,
    FileQuestion, FileSubject, ModeChange, SHARED_BY_ACCOUNTS,
};
pub use grant::{Grant, Obstacle};
pub use hosts::HostChange;
pub use insert::{Addition, FileAddition, commented, with_files, with_rules, zone_names};
pub use lockout::{CutOff, Service, cut_off};
pub use nodes::node_classes;
pub use operation::{AccessRequest, Operation, Outcome};
pub use pairs::{Pairing, Pairs};
pub use paths::SocketPath;
pub use programs::Programs;
pub use proposal::{Proposal, ProposalError};
pub use protocols::{ProtocolAnalysis, ProtocolChange, ProtocolPeer, ProtocolQuestion};
pub use query::{ExpectedAnswer, Query, Topic};
pub use question::{End, Program, Question, When, Within};
pub use reach::{Chain, Link, Operator, Reach, ReachQuestion, Way};
pub use set::Set;
pub use space::{Point, Space};
