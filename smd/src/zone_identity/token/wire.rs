//! The encoding of p11-kit's remote protocol.
//!
//! A message has a call number, a signature with a letter for each value, and the values. Numbers are big-endian.

use cryptoki_sys::{CK_RV, CKR_ARGUMENTS_BAD};

/// Reads the values of a request. Reading past its end is `CKR_ARGUMENTS_BAD`.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], CK_RV> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(CKR_ARGUMENTS_BAD)?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(super) fn byte(&mut self) -> Result<u8, CK_RV> {
        self.take().map(u8::from_be_bytes)
    }

    /// A count, a length or a type.
    pub(super) fn u32(&mut self) -> Result<u32, CK_RV> {
        self.take().map(u32::from_be_bytes)
    }

    /// A `CK_ULONG`.
    pub(super) fn ulong(&mut self) -> Result<u64, CK_RV> {
        self.take().map(u64::from_be_bytes)
    }

    /// Bytes after their length. The largest length stands for a null pointer.
    pub(super) fn bytes(&mut self) -> Result<&'a [u8], CK_RV> {
        let length = match self.u32()? {
            u32::MAX => 0,
            length => length as usize,
        };
        let (taken, rest) = self.0.split_at_checked(length).ok_or(CKR_ARGUMENTS_BAD)?;
        self.0 = rest;
        Ok(taken)
    }
}

/// Builds a message.
#[derive(Default)]
#[must_use]
pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    pub(super) fn message(call: u32, signature: &str) -> Self {
        Self::default().u32(call).bytes(signature.as_bytes())
    }

    pub(super) fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub(super) fn byte(self, value: u8) -> Self {
        self.raw(&[value])
    }

    pub(super) fn u32(self, value: u32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    /// A count or a length. Nothing that a token holds comes near 4 GiB.
    pub(super) fn length(self, length: usize) -> Self {
        self.u32(length as u32)
    }

    pub(super) fn ulongs(self, values: &[u64]) -> Self {
        let write = |writer: Self, value: &u64| writer.raw(&value.to_be_bytes());
        values.iter().fold(self, write)
    }

    pub(super) fn bytes(self, bytes: &[u8]) -> Self {
        self.length(bytes.len()).raw(bytes)
    }

    /// ASCII text, padded with spaces to `width`.
    pub(super) fn text(self, text: &str, width: usize) -> Self {
        self.bytes(format!("{text:width$.width$}").as_bytes())
    }

    /// An array of `CK_ULONG`, or only its length if the caller has too little `room`.
    pub(super) fn array(self, values: &[u64], room: u32) -> Self {
        match values.len() <= room as usize {
            true => self.byte(1).length(values.len()).ulongs(values),
            false => self.byte(0).length(values.len()),
        }
    }
}

/// A frame without options. A reply has the serial number of its request.
pub(super) fn frame(serial: u32, message: &[u8]) -> Vec<u8> {
    Writer::default().u32(serial).u32(0).bytes(message).0
}
