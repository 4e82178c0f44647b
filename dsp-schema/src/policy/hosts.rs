// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The model of the attribute `names` of `<allow>`.

use super::rule::{Rule, RuleBody};
use super::short_form::{Access, Peers};
use super::view::View;
use dsi_engine::host::is_pattern;
use std::net::IpAddr;

/// The servers of an `<allow>` with `names`. Its [`Access`] has an empty `to`, so that it covers nothing by itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Hosts {
    /// The names and wildcards, in ASCII and in lower case, sorted and without repetitions.
    pub patterns: Vec<String>,
    /// The rule's `to`. It has no zones, and it may have networks beside all of `outside`.
    pub to: Peers,
}

impl Hosts {
    /// The rule as it would be without `names`.
    pub(crate) fn widened(&self, access: &Access) -> RuleBody {
        let to = self.to.clone();
        RuleBody::Access(Box::new(Access {
            to,
            ..access.clone()
        }))
    }

    /// The networks of `to`; `None` stands for `outside`.
    pub(crate) fn networks(&self) -> impl Iterator<Item = Option<(IpAddr, u8)>> + Clone {
        let networks = self.to.networks.iter().copied().map(Some);
        networks.chain(self.to.outside.then_some(None))
    }
}

impl<'d> View<'d> {
    /// The parts of a rule that has `names`.
    pub(crate) fn hosts_of<'r>(self, rule: &'r Rule) -> Option<(&'r Access, &'d Hosts)> {
        match &rule.body {
            RuleBody::Access(access) => Some((access, self.scope(rule)?.hosts.as_ref()?)),
            _ => None,
        }
    }

    /// All rules that have `names`.
    pub(crate) fn host_rules(self) -> impl Iterator<Item = (&'d Rule, &'d Access, &'d Hosts)> {
        self.scopes.keys().filter_map(move |id| {
            let rule = self.dsp.rules.get(id.checked_sub(1)? as usize)?;
            self.hosts_of(rule).map(|(it, hosts)| (rule, it, hosts))
        })
    }
}

/// A name or wildcard as DNS spells it: in ASCII and in lower case, without a final dot. `None` if it is neither.
pub(crate) fn host_pattern(text: &str) -> Option<String> {
    // No longer text is a name, and the conversion takes quadratic time.
    let text = Some(text).filter(|it| it.len() <= 1024)?;
    let ascii = idna::domain_to_ascii(text).ok()?;
    let pattern = ascii.strip_suffix('.').unwrap_or(&ascii);
    let is_numeric = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    let is_address = pattern.rsplit('.').next().is_some_and(is_numeric);
    (is_pattern(pattern.as_bytes()) && !is_address).then(|| pattern.to_owned())
}
