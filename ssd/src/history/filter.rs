//! Validates a flow filter, and matches flows against it.

use dsi_api::v1::{Flow, FlowFilter, FlowVerdict};
use dsp_schema::policy::Scope;

use super::row::Row;

/// The maximum number of entries in one list of a flow filter.
const MAX_ENTRIES: usize = 4096;

/// A flow filter that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FilterError {
    #[error("invalid filter: `{field}` has {value}, but must be between {min} and {max}")]
    Range {
        field: &'static str,
        value: i64,
        min: u32,
        max: u32,
    },
    #[error("invalid filter: `{0}` has more than {MAX_ENTRIES} entries")]
    TooLong(&'static str),
    #[error("invalid filter: `until_unix_ms` is before `since_unix_ms`")]
    Period,
}

/// The sorted values that one field of a flow filter accepts. An empty list matches every value.
#[derive(Debug)]
struct List(Vec<u32>);

impl List {
    fn new<T: Copy + Into<i64>>(
        field: &'static str,
        values: &[T],
        (min, max): (u32, u32),
    ) -> Result<Self, FilterError> {
        if values.len() > MAX_ENTRIES {
            return Err(FilterError::TooLong(field));
        }
        let checked = values.iter().map(|&value| {
            let value = value.into();
            let valid = u32::try_from(value).ok();
            let valid = valid.filter(|value| (min..=max).contains(value));
            valid.ok_or(FilterError::Range {
                field,
                value,
                min,
                max,
            })
        });
        let mut values = checked.collect::<Result<Vec<_>, _>>()?;
        values.sort_unstable();
        Ok(Self(values))
    }

    #[inline]
    fn has(&self, value: u32) -> bool {
        self.0.is_empty() || self.0.binary_search(&value).is_ok()
    }
}

/// A flow filter that has been validated.
#[derive(Debug)]
pub(crate) struct Filter {
    scids: List,
    sources: List,
    targets: List,
    snids: List,
    ports: List,
    protocols: List,
    verdicts: List,
    pub(super) since_ms: i64,
    pub(super) until_ms: i64,
}

impl Filter {
    pub(crate) fn new(filter: &FlowFilter) -> Result<Self, FilterError> {
        let until_ms = match filter.until_unix_ms {
            0 => i64::MAX,
            until if until < filter.since_unix_ms => return Err(FilterError::Period),
            until => until,
        };
        let (any, short) = ((0, u32::MAX), (0, u16::MAX.into()));
        let verdicts = (FlowVerdict::Allowed as u32, FlowVerdict::Filtered as u32);
        Ok(Self {
            scids: List::new("scids", &filter.scids, any)?,
            sources: List::new("source_scids", &filter.source_scids, any)?,
            targets: List::new("target_scids", &filter.target_scids, any)?,
            snids: List::new("snids", &filter.snids, short)?,
            ports: List::new("ports", &filter.ports, short)?,
            protocols: List::new("protocols", &filter.protocols, (0, u8::MAX.into()))?,
            verdicts: List::new("verdicts", &filter.verdicts, verdicts)?,
            since_ms: filter.since_unix_ms,
            until_ms,
        })
    }

    /// The flow if it matches, as a scope sees it if there is one.
    pub(crate) fn select(&self, flow: &Flow, scope: Option<&Scope>) -> Option<Flow> {
        let mut row = Row::new(flow);
        let Some(scope) = scope else {
            return self.matches_row(&row).then(|| flow.clone());
        };
        row.key = row.key.redact(scope)?;
        self.matches_row(&row).then(|| row.flow(flow.node_snid))
    }

    #[inline]
    pub(super) fn matches_row(&self, Row { key, sum }: &Row) -> bool {
        let ([sscid, tscid], [ssnid, tsnid]) = (key.scids(), key.snids());
        sum.last_ms >= self.since_ms
            && sum.first_ms <= self.until_ms
            && (self.scids.has(sscid) || self.scids.has(tscid))
            && self.sources.has(sscid)
            && self.targets.has(tscid)
            && (self.snids.has(ssnid) || self.snids.has(tsnid))
            && self.ports.has(key.port())
            && self.protocols.has(key.protocol())
            && self.verdicts.has(key.verdict())
    }
}
