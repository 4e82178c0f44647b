//! The history's part of a backup. It has the form of the responses by which servers copy each other's history.

use dsi_api::peers::{HistoryBlock, HistoryFact, PullResponse};
use dsi_api::v1::Alarm;
use prost::Message as _;

use super::facts::Kind;
use super::writer::Change;
use super::{History, HistoryError};

/// A response takes no further block or fact once it has this many bytes.
const RESPONSE_BYTES: usize = 1 << 20;

fn is_open_alarm(fact: &HistoryFact) -> bool {
    fact.key.first() == Some(&(Kind::Alarm as u8))
        && Alarm::decode(&*fact.value).is_ok_and(|alarm| alarm.acknowledged_by.is_empty())
}

fn is_enforcement(fact: &HistoryFact) -> bool {
    [Kind::Sample, Kind::Watch]
        .iter()
        .any(|kind| fact.key.first() == Some(&(*kind as u8)))
}

impl History {
    /// Passes the open alarms and the enforcement record to `take`, or with `is_whole` everything, until `take` returns false. This call blocks the
    /// thread.
    pub(crate) fn back_up(
        &self,
        is_whole: bool,
        mut take: impl FnMut(PullResponse) -> bool,
    ) -> Result<(), HistoryError> {
        self.with_snapshot(|opened, snapshot| {
            let mut response = PullResponse::default();
            let mut bytes = 0;
            let mut added = |response: &mut PullResponse, length: usize| {
                bytes += length;
                if bytes < RESPONSE_BYTES {
                    return true;
                }
                bytes = 0;
                take(std::mem::take(response))
            };
            let (facts, _) = opened.facts.read().since(0, usize::MAX);
            for fact in facts {
                if is_whole || is_open_alarm(&fact) || is_enforcement(&fact) {
                    let length = fact.encoded_len();
                    response.facts.push(fact);
                    if !added(&mut response, length) {
                        return Ok(());
                    }
                }
            }
            for (&stream, &head) in snapshot.heads.iter().filter(|_| is_whole) {
                for block in snapshot.blocks_from(stream, 0)? {
                    let block = block?;
                    response.blocks.push(HistoryBlock {
                        stream,
                        first: block.first,
                        data: block.bytes().to_vec(),
                    });
                    if !added(&mut response, block.bytes().len()) {
                        return Ok(());
                    }
                }
                response.heads.insert(stream, head);
            }
            if response != PullResponse::default() {
                take(response);
            }
            Ok(())
        })
    }

    /// Stores one response of [`Self::back_up`]. This call blocks the thread.
    pub(crate) fn restore(&self, response: PullResponse) -> Result<(), HistoryError> {
        self.store_blocking(Change {
            copied: Some((self.opened()?.run(), response)),
            ..Change::default()
        })
    }
}
