//! Errors of requests to the module. Each message includes the fix.

use std::io;

/// The explanation for a permission error that has no message from the module.
const NEEDS: &str = "requires CAP_MAC_ADMIN, and CAP_SYS_ADMIN for audit events, in the initial user namespace: run as \
     root";

/// Why a request to the module failed.
#[derive(Debug, thiserror::Error)]
pub enum NetlinkError {
    /// The kernel has no family `dsi`.
    #[error("the kernel module dsm is not loaded: load it with `modprobe dsm` or `insmod dsm.ko`")]
    ModuleNotLoaded,
    /// The module is older than the previous release.
    #[error(
        "the loaded dsm.ko is of release {version}, which is too old, and keeps enforcing what it has; upgrade this \
         node to release 1.1.0 first, or reboot it with the new module"
    )]
    OldModule {
        /// The module's release.
        version: String,
    },
    /// The caller lacks the capability that the request needs.
    #[error("{operation}: not permitted: {}", .message.as_deref().unwrap_or(NEEDS))]
    Permission {
        /// The name of the netlink operation that failed.
        operation: &'static str,
        /// The module's error message, if it sent one.
        message: Option<String>,
    },
    /// The module refused the request.
    #[error("{operation}: the module refused: {}", words(.message, *.errno))]
    Refused {
        /// The name of the netlink operation that failed.
        operation: &'static str,
        /// The kernel's error number, positive.
        errno: i32,
        /// The extended acknowledgement: what is wrong and how to fix it.
        message: Option<String>,
    },
    /// The module's message could not be understood.
    #[error(
        "{operation}: cannot parse the module's reply: {detail}; check that the module and the tools are from the same \
         release"
    )]
    Protocol {
        /// The name of the netlink operation that failed.
        operation: &'static str,
        /// What was wrong with the message.
        detail: String,
    },
    /// An argument cannot be encoded in a netlink message.
    #[error("{operation}: {detail}")]
    Argument {
        /// The name of the netlink operation that failed.
        operation: &'static str,
        /// What is wrong with the argument.
        detail: String,
    },
    /// The kernel gave no answer in time.
    #[error("{operation}: timed out after {seconds} s waiting for the kernel")]
    NoAnswer {
        /// The name of the netlink operation that failed.
        operation: &'static str,
        /// How long the client waited.
        seconds: u64,
    },
    /// The socket itself failed.
    #[error("{operation}: netlink socket: {source}")]
    Socket {
        /// The name of the netlink operation that failed.
        operation: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
}

impl NetlinkError {
    /// The kernel's error number, if it was the kernel that refused.
    pub fn errno(&self) -> Option<i32> {
        match self {
            Self::Refused { errno, .. } => Some(*errno),
            Self::Permission { .. } => Some(rustix::io::Errno::PERM.raw_os_error()),
            Self::Socket { source, .. } => source.raw_os_error(),
            _ => None,
        }
    }

    /// The module's error message, if it sent one.
    pub fn kernel_message(&self) -> Option<&str> {
        match self {
            Self::Refused { message, .. } | Self::Permission { message, .. } => message.as_deref(),
            _ => None,
        }
    }
}

/// The module's error message, or else the standard text for the error number.
fn words(message: &Option<String>, errno: i32) -> String {
    match message {
        Some(message) => format!("{message} (errno {errno})"),
        None => io::Error::from_raw_os_error(errno).to_string(),
    }
}
