// SPDX-License-Identifier: GPL-2.0

//! A packet's headers, with what the kernel knows about it.

use super::bindings;
use super::skb::Skb;
use crate::engine::packet::chunk::Chunk;
use crate::engine::packet::{Headers, Tuple, TCP, UDP, UDP_LITE};
use crate::engine::protocols::SCTP;
use crate::engine::{label, Flow, Start};
use core::marker::PhantomData;
use core::ops::Deref;
use core::slice;
use core::sync::atomic::{AtomicU8, Ordering};

static LABEL_OPTION: AtomicU8 = AtomicU8::new(label::OPTION_TYPE);

/// The IPv4 option number of labels.
#[inline(always)]
pub(crate) fn label_option() -> u8 {
    LABEL_OPTION.load(Ordering::Relaxed)
}

/// Sets it. The caller then invalidates the cached labels.
pub(crate) fn set_label_option(number: u8) {
    LABEL_OPTION.store(number, Ordering::Relaxed);
}

impl From<bindings::dsm_tuple> for Tuple {
    #[inline(always)]
    fn from(
        bindings::dsm_tuple {
            saddr,
            daddr,
            ports,
        }: bindings::dsm_tuple,
    ) -> Self {
        Self {
            saddr,
            daddr,
            ports,
        }
    }
}

/// What is cached of a datagram.
#[derive(Clone, Copy)]
#[repr(u32)]
pub(crate) enum Known {
    /// Nothing.
    Not = bindings::DSM_KNOWN_NOT,
    /// It passes with a label.
    Labelled = bindings::DSM_KNOWN_LABELLED,
    /// It passes without one.
    Outside = bindings::DSM_KNOWN_OUTSIDE,
}

/// A packet's route, while its hook runs.
#[derive(Clone, Copy)]
pub(crate) struct Route<'a>(*const bindings::sk_buff, PhantomData<&'a ()>);

impl Route<'_> {
    /// # Safety
    ///
    /// `skb` lives as long as the value.
    #[inline(always)]
    pub(crate) unsafe fn of(skb: *const bindings::sk_buff) -> Self {
        Self(skb, PhantomData)
    }

    /// Whether it leads to a group, such as a subnet's broadcast address, if the packet is of IPv4.
    #[inline(always)]
    pub(crate) fn leads_to_group(self) -> bool {
        // SAFETY: by the type's promise.
        unsafe { bindings::dsm_skb_has_group_route(self.0) }
    }
}

/// A packet, while its hook runs.
pub(crate) struct Packet<'a> {
    headers: Headers<'a>,
    skb: *const bindings::sk_buff,
    // These are set only for a packet that has reached a socket.
    raw: bool,
    listening: bool,
    group_route: bool,
    len: u32,
}

impl<'a> Deref for Packet<'a> {
    type Target = Headers<'a>;

    #[inline(always)]
    fn deref(&self) -> &Headers<'a> {
        &self.headers
    }
}

impl<'a> Packet<'a> {
    /// # Safety
    ///
    /// `skb` lives as long as the value.
    #[inline(always)]
    pub(crate) unsafe fn new(headers: Headers<'a>, skb: *const bindings::sk_buff) -> Self {
        Self {
            headers,
            skb,
            raw: false,
            listening: false,
            group_route: false,
            len: u32::MAX,
        }
    }

    /// One that has reached a socket.
    ///
    /// # Safety
    ///
    /// The shim has filled `raw` in for `skb`, which does not change while the value lives.
    #[inline(always)]
    pub(crate) unsafe fn incoming(
        raw: &'a bindings::dsm_incoming,
        skb: *const bindings::sk_buff,
    ) -> Self {
        // SAFETY: by the caller's promise, both are linear parts of the packet, or in `raw`.
        let (ip, transport) = unsafe {
            (
                slice::from_raw_parts(raw.ip, raw.ip_len as usize),
                slice::from_raw_parts(raw.transport, raw.transport_len as usize),
            )
        };
        Self {
            headers: Headers::new(raw.ipv4, ip, raw.protocol, transport),
            skb,
            raw: raw.raw,
            listening: raw.listening,
            group_route: raw.group_route,
            len: raw.len,
        }
    }

    /// Whether it has reached a TCP socket, and is a reset or acknowledgement without payload, as the kernel's own are.
    #[inline(always)]
    pub(crate) fn is_kernel_reply(&self) -> bool {
        !self.raw && self.is_empty_reply(self.len as usize)
    }

    /// Whether it is a datagram, or asks for a connection or an association.
    #[inline(always)]
    pub(crate) fn opens(&self) -> bool {
        match self.protocol() {
            TCP => self.listening && self.is_first(),
            SCTP => self.verification_tag() == 0,
            protocol => matches!(protocol, UDP | UDP_LITE),
        }
    }

    /// Whether it has reached a listener.
    #[inline(always)]
    pub(crate) fn is_listening(&self) -> bool {
        self.listening
    }

    /// Whether it has reached a raw or ICMP socket.
    #[inline(always)]
    pub(crate) fn is_raw(&self) -> bool {
        self.raw
    }

    /// Whether it has reached a socket by a multicast or broadcast address.
    #[inline(always)]
    pub(crate) fn to_group(&self) -> bool {
        self.group_route || self.has_group_address()
    }

    /// Whether it leaves for such an address.
    #[inline]
    pub(crate) fn leaves_to_group(&self) -> bool {
        self.has_group_address()
            // SAFETY: the packet lives by the constructors' promise.
            || self.is_ipv4() && unsafe { bindings::dsm_skb_has_group_route(self.skb) }
    }

    /// A byte of an SCTP packet's chunks, or a negative number after their end. Unlike
    /// [`Self::first_chunk`], it needs no SCTP socket to have located the headers.
    fn sctp_byte(&self, at: u32) -> i32 {
        const COMMON_HEADER: u32 = 12;
        let at = (self.ip_len() as u32).wrapping_add(at.wrapping_add(COMMON_HEADER));
        // SAFETY: the packet lives by the constructors' promise.
        unsafe { bindings::dsm_skb_byte(self.skb, at) }
    }

    /// Whether its first chunk opens an association, if it is a raw socket's SCTP packet.
    pub(crate) fn is_sctp_init(&self) -> bool {
        const INIT: i32 = 1;
        self.sctp_byte(0) == INIT
    }

    /// Whether it holds only an ABORT without text, if it is an SCTP packet.
    pub(crate) fn is_empty_sctp_abort(&self) -> bool {
        const ABORT: i32 = 6;
        self.sctp_byte(0) == ABORT && self.sctp_byte(4) < 0
    }

    /// Its first chunk, if an SCTP socket sends or receives it.
    pub(crate) fn first_chunk(&self) -> Chunk {
        let mut header = [0; 4];
        // SAFETY: the packet lives by the constructors' promise, and the buffer holds a chunk's header.
        let len = unsafe { bindings::dsm_sctp_chunk(self.skb, header.as_mut_ptr()) };
        Chunk::parse(header, len as usize)
    }

    /// Its flow as its sender addressed it, before this node translated the destination.
    #[inline(always)]
    pub(crate) fn asked(&self) -> Flow {
        let (mut tuple, mut before) = (self.tuple(), bindings::dsm_tuple::default());
        // SAFETY: the packet lives by the constructors' promise.
        if unsafe { bindings::dsm_skb_before_nat(self.skb, &mut before) } {
            (tuple.daddr, tuple.ports) =
                (before.daddr, tuple.ports & !0xFFFF | before.ports & 0xFFFF);
        }
        tuple.flow(self.is_ipv4(), self.protocol())
    }
}

/// A packet that a socket is about to receive, and what the kernel can do with it.
pub(crate) struct Incoming<'a> {
    sk: *const bindings::sock,
    skb: *mut bindings::sk_buff,
    raw: &'a bindings::dsm_incoming,
}

impl<'a> Incoming<'a> {
    /// # Safety
    ///
    /// The arguments are those of the receive hook, which runs under the RCU read lock while the value lives, and what
    /// the shim has read of them.
    #[inline(always)]
    pub(crate) unsafe fn from_raw(
        sk: *const bindings::sock,
        skb: *mut bindings::sk_buff,
        raw: &'a bindings::dsm_incoming,
    ) -> Self {
        Self { sk, skb, raw }
    }

    /// Its headers.
    #[inline(always)]
    pub(crate) fn packet(&self) -> Packet<'_> {
        // SAFETY: by the promise of `from_raw`; only `hide_label` changes the packet, and it takes the value.
        unsafe { Packet::incoming(self.raw, self.skb) }
    }

    /// Whether its socket is a raw or ICMP socket.
    #[inline(always)]
    pub(crate) fn is_raw(&self) -> bool {
        self.raw.raw
    }

    /// Shows a raw socket the packet as it was sent, without its label. Without memory the label stays.
    #[inline(never)]
    pub(crate) fn hide_label(self) {
        // SAFETY: by the promise of `from_raw`. A raw socket has its own clone, whose data starts at the IP header.
        unsafe {
            if self.is_raw() && !bindings::dsm_is_ping(self.sk) {
                Skb::from_raw(self.skb, bindings::dsm_skb_pull(self.skb, 0), true).remove_label();
            }
        }
    }

    /// The key of the socket that sent it, if it came over loopback.
    pub(crate) fn local_sender(&self) -> Option<usize> {
        // SAFETY: by the promise of `from_raw`; only TCP and UDP sockets are asked about this.
        let key = unsafe { bindings::dsm_local_sender(self.sk, self.skb) };
        (key != 0).then_some(key)
    }

    /// Whether the running process is writing it into a tun or tap device of a user's network namespace.
    pub(crate) fn is_from_users_tun(&self) -> bool {
        // SAFETY: by the promise of `from_raw`.
        unsafe { bindings::dsm_is_from_users_tun(self.sk, self.skb) }
    }

    /// Whether its socket is in the initial network namespace.
    pub(crate) fn is_in_host_namespace(&self) -> bool {
        // SAFETY: by the promise of `from_raw`.
        unsafe { bindings::dsm_in_host_namespace(self.sk) }
    }

    /// Whether it has entered the node outside the tunnel.
    pub(crate) fn is_plaintext(&self) -> bool {
        // SAFETY: by the promise of `from_raw`.
        unsafe { bindings::dsm_is_plaintext(self.sk, self.skb) }
    }

    /// Answers it with an ICMP error.
    pub(crate) fn reject(&self) {
        // SAFETY: by the promise of `from_raw`.
        unsafe { bindings::dsm_reject(self.skb, self.raw.protocol == SCTP) };
    }

    /// Where the sequence numbers start of the handshake that a segment for a listener belongs to.
    pub(crate) fn handshake(&self) -> Option<Start> {
        let (mut sender, mut receiver) = (0, 0);
        // SAFETY: by the promise of `from_raw`; a listener is a TCP socket.
        unsafe { bindings::dsm_handshake_starts(self.sk, self.skb, &mut sender, &mut receiver) }
            .then_some(Start {
                sender,
                receiver: Some(receiver),
            })
    }

    /// Whether a segment for a listener belongs to nothing, and nothing but a reset comes of it.
    pub(crate) fn is_stray(&self) -> bool {
        // SAFETY: as above.
        unsafe { bindings::dsm_segment_stray(self.sk, self.skb) }
    }

    /// Whether an acknowledgement may end a handshake.
    pub(crate) fn establishes(&self) -> bool {
        // SAFETY: as above.
        unsafe { bindings::dsm_segment_establishes(self.sk, self.skb) }
    }
}
