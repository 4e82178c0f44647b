// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Selects flows by the zones, groups and accounts at their ends.

use std::ops::RangeInclusive;

use dsi_api::v1;
use dsi_engine::ScId;
use dsp_schema::Names;

use crate::failure::Failure;

/// The most ScIDs that the server takes in one list of a filter.
const MAX_LISTED: usize = 4096;

/// The ScIDs that one option selects; all if it has none.
pub struct Zones(Vec<RangeInclusive<u32>>);

impl Zones {
    /// Looks up the values of an option. A number need not be declared, because recorded flows can be older than the policy.
    pub fn of(option: &'static str, given: &[String], names: &Names) -> Result<Self, Failure> {
        let mut all = Vec::new();
        for text in given {
            let mut reserved = [ScId::DEFAULT, ScId::OUTSIDE, ScId::KERNEL].into_iter();
            let named = names
                .find(text)
                .or_else(|| reserved.find(|it| names.context(it.0) == Some(text)));
            match (
                names.group(text),
                named.map(|it| it.0).or_else(|| text.parse().ok()),
            ) {
                (Some(runs), _) => all.extend(runs.iter().map(|(first, last)| *first..=*last)),
                (None, Some(scid)) => all.push(scid..=scid),
                (None, None) => {
                    let problem = format!(
                        "the newest policy declares no zone `{text}`; use a name from `dsictl policy show`, `default`, `outside` or a ScID"
                    );
                    return Err(Failure::Filter { option, problem });
                }
            }
        }
        for range in names.accounts().ranges() {
            if all.iter().any(|it| it.contains(&range.class().0)) {
                all.push(range.first_zone.0..=range.last_zone().0);
            }
        }
        Ok(Self(all))
    }

    fn scids(&self) -> impl Iterator<Item = u32> {
        self.0.iter().cloned().flatten()
    }

    /// Whether they are too many for the server, which then returns the flows of all zones.
    pub fn are_too_many(&self) -> bool {
        self.scids().nth(MAX_LISTED).is_some()
    }

    /// The list for the server's filter.
    pub fn listed(&self) -> Vec<u32> {
        match self.are_too_many() {
            true => Vec::new(),
            false => self.scids().collect(),
        }
    }

    fn has(&self, scid: u32) -> bool {
        self.0.is_empty() || self.0.iter().any(|it| it.contains(&scid))
    }
}

/// Whether a flow matches `--zone`, `--from` and `--to`.
pub fn select([either, from, to]: &[Zones; 3], flow: &v1::Flow) -> bool {
    (either.has(flow.sscid) || either.has(flow.tscid)) && from.has(flow.sscid) && to.has(flow.tscid)
}
