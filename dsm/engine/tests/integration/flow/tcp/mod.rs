//! Two ends of a TCP connection, on a network that loses, repeats, reorders and injects segments.

mod cases;
mod end;
mod generated;
mod model;

use dsi_engine::packet::{Headers, TCP};
use dsi_engine::seal::Seal;
use dsi_engine::{Label, Peer, ScId, SnId, Start};

use crate::label::Sip;

const CLIENT: usize = 0;
const SERVER: usize = 1;
/// Each end's own port.
const PORTS: [u16; 2] = [40_000, 80];
/// The two ends, then another zone on the client's node, and the server's zone on another node.
const SENDERS: [Peer; 4] = [peer(10, 1), peer(20, 2), peer(30, 1), peer(20, 3)];

const SYN: u8 = 2;
const ACK: u8 = 16;
const SYN_ACK: u8 = SYN | ACK;
const RESET: u8 = 4 | ACK;

const fn peer(scid: u32, snid: u16) -> Peer {
    Peer {
        scid: ScId(scid),
        snid: SnId::from_u16(snid),
    }
}

/// A node's policy and keys.
#[derive(Clone, Copy, Debug)]
struct Policy {
    by_handshake: bool,
    allows_zones: bool,
    allows_outside: bool,
    epoch: u8,
}

impl Policy {
    /// The rule for zones names the own ports of the ends.
    fn allows(self, sender: Peer, port: u16) -> bool {
        match sender {
            Peer::OUTSIDE => self.allows_outside,
            _ => self.allows_zones && PORTS.contains(&port),
        }
    }

    fn has_key(self, epoch: u8) -> bool {
        self.epoch.abs_diff(epoch) <= 1
    }
}

#[derive(Clone, Copy, Debug)]
struct Segment {
    from: usize,
    flags: u8,
    /// The initial sequence numbers of its connection.
    start: Start,
    /// The bytes that were sent before it.
    offset: u32,
    /// Whether NAT shows the server under another address and port.
    nat: bool,
    seal: Option<Seal>,
    /// For the model: what its label was made for, and whether that was changed afterwards.
    covers: Option<Start>,
    is_forged: bool,
}

impl Segment {
    fn new(from: usize, flags: u8, start: Start, nat: bool) -> Self {
        Self {
            from,
            flags,
            start,
            offset: 0,
            nat,
            seal: None,
            covers: None,
            is_forged: false,
        }
    }

    fn with_headers<T>(&self, read: impl FnOnce(&Headers<'_>) -> T) -> T {
        let ports = [PORTS[CLIENT], if self.nat { 8080 } else { PORTS[SERVER] }];
        let seq = (self.start.sender).wrapping_add(self.offset + u32::from(self.flags & SYN == 0));
        let ack = self.start.receiver.map_or(0, |start| start.wrapping_add(1));
        let mut tcp = [0; 20];
        tcp[..2].copy_from_slice(&ports[self.from].to_be_bytes());
        tcp[2..4].copy_from_slice(&ports[1 - self.from].to_be_bytes());
        tcp[4..8].copy_from_slice(&seq.to_be_bytes());
        tcp[8..12].copy_from_slice(&ack.to_be_bytes());
        tcp[13] = self.flags;
        read(&Headers::new(true, &[0x45; 20], TCP, &tcp))
    }

    fn is_translated(&self) -> bool {
        self.nat && self.from == SERVER
    }

    fn labelled(self, Peer { scid, snid }: Peer, epoch: u8, covers: Option<Start>) -> Self {
        let label = Label {
            stream: false,
            epoch,
            snid,
            scid,
            mac: 0,
        };
        let port = if self.is_translated() {
            PORTS[SERVER]
        } else {
            0
        };
        let seal = self.with_headers(|it| {
            Seal::new::<Sip>(label, port, it.flow_words(), covers, &[epoch; 16])
        });
        Self {
            seal: Some(seal),
            covers,
            ..self
        }
    }
}
