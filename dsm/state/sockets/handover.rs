// SPDX-License-Identifier: GPL-2.0

//! Passes each socket's state from the old module to the new module during an upgrade. The numeric
//! values of `Borrowers` and `Family` are passed as they are, so both modules must agree on them.

use super::entry::{Socket, Tcp, Udp};
use super::flow::Flow;
use super::owner::Other;
use super::tables::{DATAGRAMS, OTHERS, STREAMS};
use crate::engine::flow::{tcp::Connection, udp::UdpFlow};
use crate::engine::ScId;
use crate::state::clock;
use crate::sys::handover::{kind, Entry, Record, Sink, Table};
use crate::sys::sockets as live;
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

/// The table of TCP sockets, which is passed to the new module during an upgrade. TCP and UDP
/// sockets are passed as records of the same type.
pub(crate) static TCP_TABLE: &dyn Table = &STREAMS;
/// The table of UDP sockets, which is passed to the new module during an upgrade.
pub(crate) static UDP_TABLE: &dyn Table = &DATAGRAMS;
/// The table of sockets that are neither TCP nor UDP, which is passed to the new module during an
/// upgrade.
pub(crate) static OTHER_TABLE: &dyn Table = &OTHERS;

/// Passes the highest ID given to a UDP socket to the new module during an upgrade, so that it does
/// not reuse an ID that the UDP flow table still refers to.
pub(crate) fn export(sink: &mut Sink) {
    sink.put(kind::LAST_SOCKET, &[live::highest_id()], &[]);
}

/// Receives the highest ID given to a UDP socket from the old module during an upgrade. New IDs
/// start above it.
pub(crate) fn import(record: &Record<'_>) {
    let [id] = record.first();
    live::skip_ids(id);
}

impl Socket {
    /// Encodes the state that TCP and UDP sockets have in common as 64-bit words, to be passed to
    /// the new module during an upgrade.
    fn to_words(
        &self,
        object: u64,
        id: u64,
        [role, peer, state, starts, ended]: [u64; 5],
    ) -> [u64; 14] {
        let [owner, borrowers] = [self.creator().0, self.borrowers.0.load(Relaxed)].map(u64::from);
        let [sender, receiver] = self.users().map(|user| user.0.into());
        let (live, reserved, proxied) = (
            self.is_live().into(),
            self.reserved.load(Relaxed).into(),
            self.proxied.load(Relaxed).into(),
        );
        [
            object, id, owner, role, borrowers, peer, state, starts, live, ended, reserved, sender,
            receiver, proxied,
        ]
    }

    fn import(record: &Record<'_>) -> Self {
        let [_, _, owner, _, borrowers, _, _, _, live, _, reserved, sender, receiver, proxied] =
            record.first();
        let socket = Self::new(ScId(owner as u32));
        let [last_sender, last_receiver] = &socket.users;
        for (to, from) in [
            (&socket.borrowers.0, borrowers),
            (last_sender, sender),
            (last_receiver, receiver),
        ] {
            to.store(from as u32, Relaxed);
        }
        socket.live.store(live != 0, Relaxed);
        socket.reserved.store(reserved as u16, Relaxed);
        socket.proxied.store(proxied as u16, Relaxed);
        socket
    }
}

impl Entry for Tcp {
    fn export(&self, kind: u32, object: u64, sink: &mut Sink) {
        sink.put(
            kind,
            &self.to_words(object, 0, self.connection.to_words()),
            &[],
        );
    }

    fn import(record: &Record<'_>) -> Self {
        let [_, _, _, role, _, peer, state, starts, _, ended] = record.first();
        Self {
            socket: Socket::import(record),
            connection: Connection::from_words([role, peer, state, starts, ended]),
        }
    }
}

impl Entry for Udp {
    fn export(&self, kind: u32, object: u64, sink: &mut Sink) {
        let first = self.first.state.to_words(clock::now());
        let last = [
            u64::from(!self.has_groups.load(Relaxed)),
            self.host.load(Relaxed).into(),
        ];
        let mut words = self
            .to_words(object, self.id, [0; 5])
            .into_iter()
            .chain(first)
            .chain(last);
        sink.put(
            kind,
            &core::array::from_fn::<_, 20, _>(|_| words.next().unwrap_or(0)),
            &[],
        );
    }

    /// Restores a UDP socket's state from the record that the old module passes on during an
    /// upgrade.
    fn import(record: &Record<'_>) -> Self {
        let [key, id, .., state, idle, high, low, has_no_groups, host] = record.first::<20>();
        let first = Flow::new(UdpFlow::from_words([state, idle, high, low], clock::now()));
        let [has_groups, has_further] =
            [has_no_groups == 0, first.state.is_claimed()].map(AtomicBool::new);
        Self {
            socket: Socket::import(record),
            id,
            key: key as usize,
            has_groups,
            has_further,
            // A program that relies on the MTU reads it again after the first EMSGSIZE.
            has_read_mtu: AtomicBool::new(false),
            host: AtomicU32::new(host as u32),
            first,
        }
    }
}

impl Entry for Other {
    fn export(&self, kind: u32, object: u64, sink: &mut Sink) {
        sink.put(
            kind,
            &[
                object,
                self.owner.0.into(),
                self.borrowers.0.load(Relaxed).into(),
                self.is_live.into(),
            ],
            &[],
        );
    }

    fn import(record: &Record<'_>) -> Self {
        let [_, owner, borrowers, live] = record.first();
        let other = Self::new(ScId(owner as u32), live != 0);
        other.borrowers.0.store(borrowers as u32, Relaxed);
        other
    }
}
