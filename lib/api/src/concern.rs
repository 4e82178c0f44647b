//! The kinds of concerns.

use crate::v1::Concern;

impl Concern {
    /// A pool's token expires soon, or the pool has none that works.
    pub const TOKEN_EXPIRY: &str = "token-expiry";
    /// A server has not renewed its certificate.
    pub const SERVER_CERTIFICATE: &str = "server-certificate";
    /// An administrator has not connected for so long that their certificate runs out.
    pub const ADMINISTRATOR_CERTIFICATE: &str = "administrator-certificate";
    /// A node's manager is too slow to follow the addresses of pods.
    pub const PODS_UNKNOWN: &str = "pods-unknown";
    /// A server's disk is full, or nearly so.
    pub const DISK_FULL: &str = "disk-full";
    /// A node will not boot its newest kernel.
    pub const KERNEL_HELD: &str = "kernel-held";

    /// Its kind, or `other` for one of a later release.
    pub fn code(&self) -> &'static str {
        let all = [
            Self::TOKEN_EXPIRY,
            Self::SERVER_CERTIFICATE,
            Self::ADMINISTRATOR_CERTIFICATE,
            Self::PODS_UNKNOWN,
            Self::DISK_FULL,
            Self::KERNEL_HELD,
        ];
        all.into_iter()
            .find(|it| *it == self.kind)
            .unwrap_or("other")
    }
}
