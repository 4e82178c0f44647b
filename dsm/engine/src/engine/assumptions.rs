// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks what the module assumes about other parts of the kernel, before it changes their state. No compiler checks these
//! assumptions, and DKMS builds the module for kernels that are newer than any test.

use super::packet::{rewrite, FIXED4, FIXED6};

/// An assumption that the running kernel breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// A socket's address family is not the structure that the module expects.
    SctpFamily,
    /// That structure is constant.
    SctpConstant,
    /// Its header length is neither that of an IP header, nor that with a label.
    SctpHeaderLen,
    /// SCTP does not size its packets by that length.
    SctpOverhead,
    /// An association's shutdown guard timer has another handler.
    SctpTimer,
    /// An AF_UNIX datagram's credentials are not where the module expects them.
    UnixCredentials,
}

impl Mismatch {
    /// Describes it for the kernel log.
    pub const fn text(self) -> &'static str {
        match self {
            Self::SctpFamily => "SCTP's address family is not the expected structure",
            Self::SctpConstant => "SCTP's header length is read-only",
            Self::SctpHeaderLen => "SCTP's header length has an unexpected value",
            Self::SctpOverhead => "SCTP does not size its packets by its header length",
            Self::SctpTimer => "SCTP's shutdown guard timer has an unknown handler",
            Self::UnixCredentials => "AF_UNIX stores credentials in an unknown layout",
        }
    }
}

/// Whether an address is the start of the symbol `name`. The kernel prints it as `name+0x0/0xc0 [module]`.
fn is_symbol(printed: &[u8], name: &[u8]) -> bool {
    printed
        .strip_prefix(name)
        .is_some_and(|rest| rest.starts_with(b"+0x0/"))
}

/// What the module finds in SCTP's `struct sctp_af`, which describes an address family.
#[derive(Clone, Copy, Debug)]
pub struct SctpFamily<'a> {
    /// Its address, as `%pS` prints it.
    pub symbol: &'a [u8],
    /// `sa_family`.
    pub family: u32,
    /// `sockaddr_len`.
    pub address_len: u32,
    /// `net_header_len`.
    pub header_len: u32,
    /// The kernel's headers declare it `const`.
    pub is_constant: bool,
}

impl SctpFamily<'_> {
    /// Checks the structure, and returns the header length to write there. It may already include a label, because the module
    /// may have replaced another.
    pub fn new_header_len(&self, ipv6: bool, with_label: bool) -> Result<u16, Mismatch> {
        // The module finds the structure by this name when it restores the length.
        let (name, family, address_len, plain): (&[u8], _, _, _) = match ipv6 {
            false => (b"sctp_af_inet", 2, 16, FIXED4 as u16),
            true => (b"sctp_af_inet6", 10, 28, FIXED6 as u16),
        };
        let raised = plain + rewrite::label_len(!ipv6) as u16;
        if !is_symbol(self.symbol, name) || (self.family, self.address_len) != (family, address_len)
        {
            Err(Mismatch::SctpFamily)
        } else if self.is_constant {
            Err(Mismatch::SctpConstant)
        } else if ![plain, raised].map(u32::from).contains(&self.header_len) {
            Err(Mismatch::SctpHeaderLen)
        } else {
            Ok(if with_label { raised } else { plain })
        }
    }
}

/// Checks that the bytes which SCTP reserves for a packet's headers include the new header length.
pub fn check_sctp_overhead(overhead: u32, header_len: u16) -> Result<(), Mismatch> {
    const COMMON_HEADER: u32 = 12;
    match overhead >= u32::from(header_len) + COMMON_HEADER {
        true => Ok(()),
        false => Err(Mismatch::SctpOverhead),
    }
}

/// Checks the handler of the timer by which the module aborts an association, as `%pS` prints it.
pub fn check_sctp_timer(handler: &[u8]) -> Result<(), Mismatch> {
    match is_symbol(handler, b"sctp_generate_t5_shutdown_guard_event") {
        true => Ok(()),
        false => Err(Mismatch::SctpTimer),
    }
}

/// Checks the values where the module expects an AF_UNIX datagram's credentials, in a structure that is private to newer
/// kernels. A datagram has either a kernel pointer to its sender's pid and two valid IDs, or a null pointer and two invalid IDs.
pub fn check_unix_credentials(pid: u64, user: u32, group: u32) -> Result<(), Mismatch> {
    const INVALID: u32 = u32::MAX;
    let is_pointer = pid >> 63 == 1 && pid % 8 == 0;
    match (user == INVALID, group == INVALID) {
        (true, true) if pid == 0 => Ok(()),
        (false, false) if is_pointer => Ok(()),
        _ => Err(Mismatch::UnixCredentials),
    }
}
