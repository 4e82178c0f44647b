// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a policy would decide, before any node has it: one question ([`Compiled::answer`]), a file of expectations
//! ([`Compiled::expectations`]), every decision in which two policies differ ([`difference`]), and the least rules that
//! would allow what is refused ([`Compiled::propose`]).
//!
//! **Invariant.** Each answer is the engine's: the functions that the kernel calls, asked about the compiled image. What
//! is here only knows which questions are worth asking (`survey`), and puts into words what came back.

mod access;
mod allow;
mod answer;
mod change;
mod claims;
mod difference;
mod grant;
mod insert;
mod jobs;
mod pairs;
mod paths;
mod proposal;
mod set;
mod survey;
mod words;
mod workloads;

pub use access::{CutOff, Service, cut_off};
pub use answer::{Answer, Case, Finding, Step, Verdict, When};
pub use change::{Change, Difference, Setting, What};
pub use difference::difference;
pub use grant::{Grant, Obstacle};
pub use insert::with_rules;
pub use pairs::{Pairing, Pairs};
pub use paths::SocketPath;
pub use proposal::{Addition, Proposal, ProposalError};
pub use set::Set;
pub use survey::{Deed, Matter, Outcome, Point, Space};
pub(crate) use words::rfc3339;
pub use words::{Brief, Span, Words};
pub use workloads::Program;

use crate::compile::{CompileError, CompileInput, compile};
use crate::fault::Faults;
use crate::model::{Dsp, Rule};
use crate::names::Names;
use crate::parse;
use claims::Claims;
use dsi_engine::image::ImageError;
use dsi_engine::{Image, Policy, PolicyMeta, ProcessPermission, ScId, SnId};
use std::net::IpAddr;
use workloads::Workloads;

/// One end of a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct End {
    /// Its zone, or outside; 0 for the machine, and for what has no zone.
    pub scid: ScId,
    /// Its node; none for any.
    pub node: SnId,
    /// Where outside: the first address of a network, and its bits that count; none for anywhere.
    pub network: Option<(IpAddr, u8)>,
    /// Its ports; none for any.
    pub ports: Option<(u16, u16)>,
}

impl End {
    /// A zone, on a node or on any.
    pub const fn of(scid: ScId, node: SnId) -> Self {
        Self {
            scid,
            node,
            network: None,
            ports: None,
        }
    }
}

/// A question to a policy. What it leaves open, a node or an address, it asks of all there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Question {
    /// May one do this to the other?
    Permission {
        /// What.
        deed: Deed,
        /// Whether it was asked as the permission to receive, by the target.
        receive: bool,
        /// Who: of a datagram the sender.
        source: End,
        /// To whom.
        target: End,
    },
    /// May a process execute a binary?
    Execute {
        /// ScID of the process.
        parent: ScId,
        /// Label of the binary.
        binary: ScId,
        /// What it has to become; anything if it is none.
        becomes: Option<ScId>,
    },
    /// May a node speak for a zone?
    Host {
        /// The node.
        node: SnId,
        /// The zone.
        scid: ScId,
    },
    /// May a process connect or send to the AF_UNIX socket with this name?
    Unix {
        /// `unix_connect` or `unix_send`.
        permission: ProcessPermission,
        /// The client.
        source: End,
        /// The zone that owns the socket.
        target: ScId,
        /// The name that the server has bound.
        path: SocketPath,
    },
    /// Does a workload selector move a process of the default zone when it starts a program? [`When`] says whose process.
    Start {
        /// The program.
        program: Program,
        /// The zone that it has to get; any that a selector gives if it is none.
        becomes: Option<ScId>,
    },
}

impl Question {
    /// What a question about a permission is about: who does what to whom, and in which part of the space.
    pub fn scope(&self) -> Option<(Matter, Space)> {
        let (deed, source, target) = match *self {
            Self::Permission {
                deed,
                source,
                target,
                ..
            } => (deed, source, target),
            Self::Unix {
                permission,
                source,
                target,
                ..
            } => (
                Deed::Process(permission),
                source,
                End::of(target, SnId::NONE),
            ),
            Self::Execute { .. } | Self::Host { .. } | Self::Start { .. } => return None,
        };
        let matter = Matter {
            deed,
            source: source.scid,
            target: match deed.is_system() {
                true => ScId::KERNEL,
                false => target.scid,
            },
        };
        let wanted = answer::wanted(&matter, &source, &target);
        Some((matter, matter.domain().intersection(&wanted)))
    }

    /// The name of the AF_UNIX socket that it is about.
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::Unix { path, .. } => Some(path.as_str()),
            _ => None,
        }
    }
}

/// What somebody expects of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expectation {
    /// Line in its file.
    pub line: usize,
    /// As it was written, without comments.
    pub text: String,
    /// Whether it is to be allowed.
    pub allowed: bool,
    /// The question.
    pub question: Question,
    /// When it is asked, and of whose processes.
    pub when: When,
}

/// Why a document cannot be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForesightError {
    /// It gives no image.
    #[error(transparent)]
    Compile(#[from] CompileError),
    /// The image is none.
    #[error("{0}")]
    Image(ImageError),
    /// The image was made from another document.
    #[error("the image was not made from this document")]
    OtherDocument,
}

/// A document with its image, ready to be asked.
#[derive(Debug)]
pub struct Compiled {
    dsp: Dsp,
    names: Names,
    image: Vec<u8>,
    meta: PolicyMeta,
    claims: Claims,
    workloads: Workloads,
    short_form: bool,
}

impl Compiled {
    /// Compiles a document.
    pub fn new(dsp: Dsp) -> Result<Self, ForesightError> {
        // Neither is an input to a decision.
        let input = CompileInput {
            cluster_uuid: [0; 16],
            version: 1,
        };
        let image = compile(&dsp, &input)?;
        Self::with_image(dsp, image)
    }

    /// A document with the image that was made from it, as a server keeps the two.
    pub fn with_image(dsp: Dsp, bytes: Vec<u8>) -> Result<Self, ForesightError> {
        let image = Image::validate(&bytes).map_err(ForesightError::Image)?;
        if *image.meta().source_sha256() != dsp.source_sha256 {
            return Err(ForesightError::OtherDocument);
        }
        Ok(Self::about(dsp, &image, |_| true).holding(bytes))
    }

    /// What an image says of some zones among themselves, and nothing of others. It lacks the image's bytes yet.
    fn about(dsp: Dsp, image: &Image<'_>, zones: impl Fn(ScId) -> bool) -> Self {
        Self {
            names: Names::of(&dsp),
            short_form: dsp.uses_short_form(),
            dsp,
            image: Vec::new(),
            meta: image.meta(),
            claims: Claims::of(image, zones),
            workloads: Workloads::of(image),
        }
    }

    fn holding(self, image: Vec<u8>) -> Self {
        Self { image, ..self }
    }

    /// An image whose document was not read, which takes a hundred times as long, for [`cut_off`] and these ports alone: it
    /// decides the same, and names nothing.
    pub fn of_image(bytes: Vec<u8>, ports: &[u16]) -> Result<Self, ForesightError> {
        let image = Image::validate(&bytes).map_err(ForesightError::Image)?;
        let meta = image.meta();
        let zones: Vec<ScId> = access::zones(&image.policy(), ports).collect();
        let unread = Dsp::unread(*meta.source_sha256());
        Ok(Self::about(unread, &image, |zone| zones.contains(&zone)).holding(bytes))
    }

    /// The document.
    pub fn document(&self) -> &Dsp {
        &self.dsp
    }

    /// Its names.
    pub fn names(&self) -> &Names {
        &self.names
    }

    /// The rule that a decision names.
    pub fn rule(&self, id: u32) -> Option<&Rule> {
        self.dsp
            .rules
            .get(usize::try_from(id.checked_sub(1)?).ok()?)
    }

    /// The image.
    pub fn image(&self) -> &[u8] {
        &self.image
    }

    /// The view that the kernel asks.
    pub fn policy(&self) -> Policy<'_> {
        Policy::from_validated(&self.image, &self.meta)
    }

    /// Reads a question, one of each class that has the permission, and when it is asked. `name` is what faults call the
    /// text.
    pub fn questions(&self, name: &str, text: &str) -> Result<(Vec<Question>, When), Faults> {
        parse::questions(name, text, self)
    }

    /// Reads expectations of this policy.
    pub fn expectations(&self, name: &str, bytes: &[u8]) -> Result<Vec<Expectation>, Faults> {
        parse::expectations(name, bytes, self)
    }
}
