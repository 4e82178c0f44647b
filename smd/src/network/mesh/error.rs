//! Why the tunnel or the probes cannot be set up. `dsictl status` shows these.

use std::net::IpAddr;
use std::{fs, io};

use dsi_netlink::NetlinkError;
use dsi_storage::files::FileError;

#[derive(Debug, thiserror::Error)]
pub(super) enum MeshError {
    #[error("cannot create a WireGuard device: {0}; check that `modprobe wireguard` works")]
    Device(io::Error),
    #[error(
        "cannot create a WireGuard device: {0}; the kernel is in FIPS mode, which does not allow WireGuard"
    )]
    Fips(io::Error),
    #[error("cannot configure the tunnel device: {0}")]
    Configure(io::Error),
    #[error("cannot use UDP port {0}: {1}; free it, or choose another with `dsictl net set`")]
    Port(u16, io::Error),
    #[error("cannot set the tunnel's addresses, routes and rules: {0}")]
    Routing(io::Error),
    #[error(
        "a routing rule sends traffic for {0} around the tunnel; find it with `ip rule` or `ip -6 rule`, and give it a \
         priority above 1053"
    )]
    Diverted(IpAddr),
    #[error("cannot generate a tunnel key: {0}")]
    Random(getrandom::Error),
    #[error("cannot store the tunnel key: {0}")]
    Key(#[from] FileError),
    #[error("cannot pass the verified paths to the module: {0}")]
    Module(#[from] NetlinkError),
}

impl MeshError {
    /// Explains why the kernel has refused a WireGuard device.
    pub(super) fn of_device(error: io::Error) -> Self {
        if fs::read_to_string("/proc/sys/crypto/fips_enabled").is_ok_and(|text| text.trim() == "1")
        {
            Self::Fips(error)
        } else {
            Self::Device(error)
        }
    }
}
