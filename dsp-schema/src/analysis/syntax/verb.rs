// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the `[CLASS:]PERMISSION` of a question.

use super::tokens::part;
use crate::analysis::operation::Operation;
use crate::diagnostics::Problem;
use crate::parse::{Reader, Value};
use dsi_engine::{
    Interface, NetworkPermission, ProcessPermission, SocketPermission, SystemPermission,
};

/// What a word between subject and object asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Operation(Operation),
    /// The subject receives, so the object is the sender.
    Receive,
    Execute,
    Host,
    /// A process of the default zone starts a program, and a workload may select it.
    Start,
}

const CLASSES: [&str; 7] = [
    "socket",
    "network",
    "process",
    "system",
    "transition",
    "hosting",
    "workload",
];

/// Every permission with its class.
fn verbs() -> Vec<(&'static str, &'static str, Verb)> {
    let mut verbs = Vec::new();
    for permission in SocketPermission::ALL {
        verbs.push((
            "socket",
            permission.name(),
            Verb::Operation(Operation::Socket(*permission)),
        ));
    }
    for permission in NetworkPermission::ALL {
        let verb = match permission {
            NetworkPermission::Send => Verb::Operation(Operation::Datagram),
            NetworkPermission::Receive => Verb::Receive,
            NetworkPermission::Connect => Verb::Operation(Operation::Connection),
            NetworkPermission::Multicast => Verb::Operation(Operation::Multicast),
        };
        verbs.push(("network", permission.name(), verb));
    }
    for permission in ProcessPermission::ALL {
        verbs.push((
            "process",
            permission.name(),
            Verb::Operation(Operation::Process(*permission)),
        ));
    }
    for permission in SystemPermission::ALL {
        verbs.push((
            "system",
            permission.name(),
            Verb::Operation(Operation::System(*permission)),
        ));
    }
    let interfaces = Interface::ALL.iter().copied().map(Operation::Interface);
    for deed in interfaces.chain([Operation::Reply, Operation::Chroot]) {
        verbs.push((deed.class(), deed.permission(), Verb::Operation(deed)));
    }
    verbs.push(("workload", "start", Verb::Start));
    verbs.push(("transition", "execute", Verb::Execute));
    verbs.push(("hosting", "host", Verb::Host));
    verbs
}

pub(super) fn classes_of(word: &str) -> Vec<&'static str> {
    verbs()
        .into_iter()
        .filter(|(_, name, _)| name.eq_ignore_ascii_case(word))
        .map(|(class, ..)| class)
        .collect()
}

impl Reader<'_> {
    /// The possible meanings of a permission's name. If an end is outside, it can only be a network permission.
    pub(super) fn verbs(
        &mut self,
        word: &Value,
        subject: &Value,
        object: Option<&Value>,
    ) -> Option<Vec<Verb>> {
        let (class, name) = match word.text.split_once(':') {
            Some((class, _)) => {
                let class_part = part(word, 0..class.len());
                (
                    Some(self.keyword(&class_part, "class", &CLASSES)?),
                    part(word, class.len() + 1..word.text.len()),
                )
            }
            None => (None, part(word, 0..word.text.len())),
        };
        let known: Vec<_> = verbs()
            .into_iter()
            .filter(|(of, ..)| class.is_none_or(|class| class == *of))
            .collect();
        let mut meant: Vec<_> = known
            .iter()
            .filter(|(_, of, _)| of.eq_ignore_ascii_case(&name.text))
            .collect();
        let is_outside = |word: &Value| word.text.split([':', '@']).next() == Some("outside");
        if is_outside(subject) || object.is_some_and(is_outside) {
            let of_network: Vec<_> = meant
                .iter()
                .copied()
                .filter(|(of, ..)| *of == "network")
                .collect();
            if !of_network.is_empty() {
                meant = of_network;
            }
        }
        if meant.is_empty() {
            let mut words: Vec<&'static str> = known.iter().map(|(_, name, _)| *name).collect();
            words.sort_unstable();
            words.dedup();
            let what = match &class {
                Some(class) => format!("{class} permission"),
                None => "permission".to_owned(),
            };
            return self.none(Problem::bad_word(&what, &name.text, &words), name.span);
        }
        Some(meant.into_iter().map(|(.., verb)| *verb).collect())
    }
}
