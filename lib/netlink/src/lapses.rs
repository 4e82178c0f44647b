//! The listed paths that the module cannot follow to their files.

/// A listed path that the module cannot follow. `proto/netlink/dsi.yaml` describes its parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lapse {
    cause: u8,
    paths: [Vec<u8>; 3],
}

impl Lapse {
    /// The letter that stands for the cause.
    pub fn cause(&self) -> u8 {
        self.cause
    }

    /// The listed path, the obstacle, and the last trusted target, which is empty if there is none.
    pub fn paths(&self) -> [&[u8]; 3] {
        self.paths.each_ref().map(Vec::as_slice)
    }
}

/// Reads the complete records of the status attribute `lapses`.
pub(crate) fn read_lapses(bytes: &[u8]) -> Vec<Lapse> {
    let fields = bytes.split_inclusive(|byte| *byte == 0);
    let mut fields = fields.map_while(|it| it.strip_suffix(b"\0"));
    let record = || {
        let (cause, path) = fields.next()?.split_first()?;
        Some(Lapse {
            cause: *cause,
            paths: [path, fields.next()?, fields.next()?].map(<[u8]>::to_vec),
        })
    };
    std::iter::from_fn(record).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complete_records_are_read() {
        let bytes = b"m/a/b\0/a\0/c/b\0u/\xff\0/d\0\0";
        let found = read_lapses(bytes);
        let found = Vec::from_iter(found.iter().map(|it| (it.cause(), it.paths())));
        let expected: [(u8, [&[u8]; 3]); 2] = [
            (b'm', [b"/a/b", b"/a", b"/c/b"]),
            (b'u', [b"/\xff", b"/d", b""]),
        ];
        assert_eq!(found, expected);
        for length in 0..bytes.len() {
            assert_eq!(
                read_lapses(&bytes[..length]).len(),
                usize::from(length >= 14)
            );
        }
    }
}
