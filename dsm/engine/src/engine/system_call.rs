// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The system calls that a check treats specially. Their numbers are part of Linux's user-space interface, and never change.

/// The architecture whose 64-bit system calls are numbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Architecture {
    /// x86_64.
    X86_64,
    /// arm64.
    Arm64,
}

/// A kind of system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SystemCall {
    /// `execve` or `execveat`.
    Execute,
    /// One of the families of `stat`, `access` and `readlink`, or `statfs`.
    Inspect,
    /// One of the family of `listxattr`.
    ListAttributes,
    /// `sendmsg`.
    SendMessage,
    /// `setsockopt`.
    SetSocketOption,
    /// Any other call, a 32-bit program's call, or none.
    Other,
}

impl SystemCall {
    /// Classifies a call by its number.
    #[inline]
    pub fn of(architecture: Architecture, number: u32) -> Self {
        use Architecture::{Arm64, X86_64};
        match (architecture, number) {
            // execve, execveat
            (X86_64, 59 | 322) | (Arm64, 221 | 281) => Self::Execute,
            // stat, lstat, access, readlink
            (X86_64, 4 | 6 | 21 | 89) => Self::Inspect,
            // statfs, newfstatat, readlinkat, faccessat, statx, faccessat2
            (X86_64, 137 | 262 | 267 | 269 | 332 | 439)
            | (Arm64, 43 | 79 | 78 | 48 | 291 | 439) => Self::Inspect,
            // listxattr, llistxattr, flistxattr
            (X86_64, 194..=196) | (Arm64, 11..=13) => Self::ListAttributes,
            (X86_64, 46) | (Arm64, 211) => Self::SendMessage,
            (X86_64, 54) | (Arm64, 208) => Self::SetSocketOption,
            _ => Self::Other,
        }
    }

    /// Whether the call neither opens nor changes the file that it looks up.
    #[inline]
    pub fn only_looks_or_executes(self) -> bool {
        matches!(self, Self::Execute | Self::Inspect)
    }

    /// Whether a capability check during the call is a probe, whose denial is harmless and therefore not logged. The
    /// closures give the call's arguments, and whether a descriptor is an AF_UNIX socket. They are not called for
    /// [`Self::Other`].
    #[inline]
    pub fn probes_capability(
        self,
        arguments: impl FnOnce() -> [u64; 6],
        is_unix_socket: impl FnOnce(u32) -> bool,
    ) -> bool {
        const SOL_SOCKET: u64 = 1;
        const SO_SNDBUFFORCE: u64 = 32;
        const SO_RCVBUFFORCE: u64 = 33;
        match self {
            // Servers that start as root try to exceed the limit on socket buffers, and fall back to the ordinary option.
            Self::SetSocketOption => {
                matches!(
                    arguments(),
                    [_, SOL_SOCKET, SO_SNDBUFFORCE | SO_RCVBUFFORCE, ..]
                )
            }
            // sd_pid_notify() tries to send another process's credentials, and falls back to its own.
            Self::SendMessage => is_unix_socket(arguments()[0] as u32),
            // Some file systems check whether to list the attributes in `trusted.`, such as DSI's marks.
            Self::ListAttributes => true,
            Self::Execute | Self::Inspect | Self::Other => false,
        }
    }
}
