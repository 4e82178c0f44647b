// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the named sets and the host name in a question, and the node of `default@NODE start`. A
//! [`Question`](crate::analysis::Question) cannot hold them, so it is asked about all addresses or ports, and a [`Within`]
//! narrows it.

use super::tokens::part;
use crate::analysis::question::Within;
use crate::analysis::sets::{addresses_of, ports_of};
use crate::diagnostics::{Problem, nearest, shown};
use crate::parse::{Reader, Value};
use crate::policy::Names;
use crate::policy::Sets;
use dsi_engine::SnId;

/// Replaces each name of a set by the words for all addresses or ports, and returns the sets.
pub(super) fn take_sets(words: &mut [Value], sets: &Sets) -> Within {
    let mut within = Within::default();
    for n in 0..words.len() {
        let follows = |back: usize, keyword: &str| {
            let word = n.checked_sub(back).filter(|at| *at >= 3);
            word.is_some_and(|at| words[at].text.eq_ignore_ascii_case(keyword))
        };
        let text = &words[n].text;
        // As in a rule, the name alone may be the subject or the object. Those of `host` and `start` are no peers.
        let is_peer = [0, 2].contains(&n)
            && words
                .get(1)
                .is_some_and(|it| !["host", "start"].contains(&&*it.text));
        let address = text.strip_prefix("outside:").or(is_peer.then_some(text));
        if let Some(set) = address.and_then(|name| sets.addresses.get(name)) {
            within.addresses = Some(addresses_of(&set.members));
            words[n].text = "outside".to_owned();
        } else if let Some(set) = sets.ports.get(text).filter(|_| follows(1, "port")) {
            within.ports[usize::from(!follows(2, "from"))] = Some(ports_of(&set.members));
            words[n].text = "1-65535".to_owned();
        }
    }
    within
}

impl Reader<'_> {
    /// Moves the node and the host name of a question into `within`.
    pub(super) fn take_places(&mut self, words: &mut [Value], names: &Names, within: &mut Within) {
        within.node = self.take_node(words);
        within.hosts.extend(self.take_host(words, names));
    }

    /// Replaces a host name by `outside`, and returns it. It needs a dot, and without `outside:` it must resemble no zone.
    fn take_host(&mut self, words: &mut [Value], names: &Names) -> Option<String> {
        let verb = words.get(1)?.text.to_ascii_lowercase();
        let peer = match verb.strip_prefix("network:").unwrap_or(&verb) {
            "connect" | "send" | "receive" => words.get_mut(2)?,
            "reply" => words.first_mut()?,
            _ => return None,
        };
        let name = peer.text.strip_prefix("outside:").unwrap_or(&peer.text);
        let name = part(peer, peer.text.len() - name.len()..peer.text.len());
        let is_bare = name.text.len() == peer.text.len();
        let is_address = name.text.contains(':') || !name.text.contains(char::is_alphabetic);
        let has_dot = name.text.contains('.');
        let is_zone = is_bare && (!has_dot || names.find(&name.text).is_some());
        if is_address || is_zone || name.text.contains('@') {
            return None;
        }
        let sets = names.sets.addresses.keys().map(String::as_str);
        let zones = is_bare.then(|| self.zone_names().filter(|zone| zone.contains('.')));
        let like = nearest(&name.text, sets.chain(zones.into_iter().flatten())).map(str::to_owned);
        let is_meant = match is_bare {
            true => like.is_none(),
            false => has_dot || like.is_some(),
        };
        if !is_meant {
            return None;
        }
        peer.text = "outside".to_owned();
        if let Some(set) = like.filter(|_| !has_dot) {
            let message = format!("unknown set of addresses {}", shown(&name.text));
            let help = format!("did you mean {set}?");
            self.fault(Problem::new("unknown-set", message, help), name.span);
            return None;
        }
        self.host(&name)
    }

    /// Removes the node from the subject of a question about `start`, and returns it.
    fn take_node(&mut self, words: &mut [Value]) -> Option<SnId> {
        let [subject, verb, ..] = words else {
            return None;
        };
        let is_start = verb.text.eq_ignore_ascii_case("start");
        let at = subject.text.find('@').filter(|_| is_start)?;
        let node = self.snid_of(&part(subject, at + 1..subject.text.len()));
        *subject = part(subject, 0..at);
        node
    }
}
