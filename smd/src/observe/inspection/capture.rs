//! Reads a capture from the module into replies, within its limits. What the server does not take in time is counted as lost.

use std::time::{Duration, Instant};

use dsi_api::inspection::{MAX_CAPTURE_BYTES, MAX_CAPTURE_DURATION, MAX_SNAP_LENGTH};
use dsi_api::v1::inspection_reply::Body;
use dsi_api::v1::{CapturedPacket, CapturedPackets, StartCapture};
use dsi_engine::ScId;
use dsi_node::inspection::{Inspect, Packets};
use tokio::sync::mpsc;

use crate::observe::inspection::{InspectError, PART};

/// How long captured packets are batched, and how soon a stop is noticed.
const TICK: Duration = Duration::from_millis(100);

/// How long the manager may spend, at the end of a capture, on reading the packets that the module still holds.
const DRAIN: Duration = Duration::from_secs(5);

/// Captures until a limit is reached or `replies` is closed. Blocks.
pub(super) fn run(
    module: &mut dyn Inspect,
    request: &StartCapture,
    replies: &mpsc::Sender<Body>,
) -> Result<(), InspectError> {
    let duration = Duration::from_millis(request.duration_ms);
    if duration > MAX_CAPTURE_DURATION
        || request.max_bytes > MAX_CAPTURE_BYTES
        || request.snap_length > MAX_SNAP_LENGTH
        || !ScId(request.scid).is_zone()
    {
        return Err(InspectError::Limits);
    }
    let mut packets = module.capture(request.scid, request.snap_length)?;
    tracing::info!(scid = request.scid, ?duration, "capturing a zone's packets");
    let mut reader = Reader {
        replies,
        part: CapturedPackets::default(),
        part_bytes: 0,
        bytes: 0,
        max_bytes: request.max_bytes,
        lost_in_module: 0,
    };
    // An empty reply confirms the start. The queue is new, so it has room.
    reader.offer();
    let result = reader.read(&mut *packets, duration);
    // The capture must not outlast its limits while the last reply waits for room.
    drop(packets);
    tracing::info!(scid = request.scid, bytes = reader.bytes, "capture ended");
    let _ = replies.blocking_send(Body::Packets(reader.part));
    result
}

struct Reader<'a> {
    replies: &'a mpsc::Sender<Body>,
    /// The captured packets for the next reply to the server, and their size.
    part: CapturedPackets,
    part_bytes: u64,
    /// The size of all packets that were kept.
    bytes: u64,
    max_bytes: u64,
    lost_in_module: u64,
}

impl Reader<'_> {
    fn read(&mut self, packets: &mut dyn Packets, duration: Duration) -> Result<(), InspectError> {
        let end = Instant::now() + duration;
        let mut tick = Instant::now() + TICK;
        while self.is_wanted() && Instant::now() < end {
            let wait = tick.min(end).saturating_duration_since(Instant::now());
            if let Some(packet) = packets.receive(wait)? {
                self.add(packet);
            }
            if Instant::now() >= tick {
                tick = Instant::now() + TICK;
                self.count_losses(packets)?;
                if self.part_bytes > 0 || self.part.lost > 0 {
                    self.offer();
                }
            }
        }
        self.count_losses(packets)?;
        let ended_ns = dsi_time::now().as_nanos();
        let latest = Instant::now() + DRAIN;
        while self.is_wanted() && Instant::now() < latest {
            match packets.receive(Duration::from_millis(1))? {
                Some(packet) if u128::from(packet.time_ns) <= ended_ns => self.add(packet),
                _ => break,
            }
        }
        Ok(())
    }

    /// The packet that exceeds the capture's size limit is still sent, so that the server sees why the capture has
    /// ended.
    fn is_wanted(&self) -> bool {
        self.bytes <= self.max_bytes && !self.replies.is_closed()
    }

    fn add(&mut self, packet: dsi_netlink::CapturedPacket) {
        if self.part_bytes >= PART as u64 && !self.offer() {
            self.part.lost += 1;
            return;
        }
        let packet = CapturedPacket {
            unix_ns: packet.time_ns.try_into().unwrap_or(i64::MAX),
            outgoing: packet.outgoing,
            length: packet.length,
            data: packet.data,
        };
        self.part_bytes += packet.stored_size();
        self.bytes += packet.stored_size();
        self.part.packets.push(packet);
    }

    fn count_losses(&mut self, packets: &mut dyn Packets) -> Result<(), InspectError> {
        let lost = packets.lost()?;
        self.part.lost += lost.saturating_sub(self.lost_in_module);
        self.lost_in_module = lost;
        Ok(())
    }

    /// Queues the reply, if there is room.
    fn offer(&mut self) -> bool {
        let Ok(room) = self.replies.try_reserve() else {
            return false;
        };
        room.send(Body::Packets(std::mem::take(&mut self.part)));
        self.part_bytes = 0;
        true
    }
}
