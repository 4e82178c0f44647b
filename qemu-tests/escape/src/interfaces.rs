//! Opens the kernel's interfaces, and does nothing with them.

use crate::Outcome;
use crate::run::in_child;
use crate::ways::{check, lo, number, perf, unshare};
use std::ffi::{c_int, c_long, c_void};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;
use std::ptr::null;
use std::time::Duration;

/// Opens the interface that the first argument names.
pub fn open(a: &[&str]) -> Outcome {
    let call = |number: c_long, [a, b, c, d, e]: [usize; 5]| {
        // SAFETY: each caller passes numbers, C strings, and buffers of the size that its call takes.
        check(unsafe { libc::syscall(number, a, b, c, d, e) })
    };
    let (user, name) = (c"user".as_ptr() as usize, c"probe".as_ptr() as usize);
    let process_keyring = libc::KEY_SPEC_PROCESS_KEYRING as usize;
    let namespaces = libc::CLONE_NEWUSER | libc::CLONE_NEWNET;
    match a.first().copied().unwrap_or_default() {
        "socket" => socket(number(a, 1), number(a, 2), number(a, 3)).map(drop),
        "unshare" => in_child(|| unshare(namespaces)),
        "clone" => {
            let flags = (libc::CLONE_NEWUSER | libc::SIGCHLD) as usize;
            if call(libc::SYS_clone, [flags, 0, 0, 0, 0])? == 0 {
                // SAFETY: ends the child at once.
                unsafe { libc::_exit(0) };
            }
            Ok(())
        }
        "io_uring" => {
            let mut parameters = [0_u64; 15];
            let parameters = parameters.as_mut_ptr() as usize;
            call(libc::SYS_io_uring_setup, [1, parameters, 0, 0, 0]).map(drop)
        }
        // UFFD_USER_MODE_ONLY needs no privilege.
        "userfaultfd" => call(libc::SYS_userfaultfd, [1, 0, 0, 0, 0]).map(drop),
        "memfd_secret" => call(libc::SYS_memfd_secret, [0; 5]).map(drop),
        "memfd" => call(libc::SYS_memfd_create, [name, 0, 0, 0, 0]).map(drop),
        "add_key" => call(libc::SYS_add_key, [user, name, name, 1, process_keyring]).map(drop),
        // KEYCTL_GET_KEYRING_ID, which creates the keyring.
        "keyctl" => call(libc::SYS_keyctl, [0, process_keyring, 1, 0, 0]).map(drop),
        "perf" => perf(0),
        "tty_ldisc" => ioctl(&File::open("/dev/ptmx")?, 0x5423),
        // SIOCGIFBR loads the module `bridge`.
        "autoload" => ioctl(&socket(libc::AF_UNIX, libc::SOCK_DGRAM, 0)?, 0x8940),
        // Both options that are probed fail on a socket that is not connected.
        "option" => {
            let socket = socket(libc::AF_INET6, libc::SOCK_STREAM, 0)?;
            let (fd, tls) = (socket.as_raw_fd(), c"tls".as_ptr().cast());
            // SAFETY: the value is as long as is said.
            let set = unsafe { libc::setsockopt(fd, number(a, 1), number(a, 2), tls, 4) };
            check(set.into()).map(drop)
        }
        "held-socket" => {
            let socket = socket(libc::AF_NETLINK, libc::SOCK_RAW, libc::NETLINK_GENERIC)?;
            wait_for(a[1]);
            // A header alone, of the type NLMSG_NOOP.
            let message = [16_u32, 1, 0, 0];
            // SAFETY: the message is as long as is said.
            let sent = unsafe { libc::send(socket.as_raw_fd(), message.as_ptr().cast(), 16, 0) };
            check(sent as c_long).map(drop)
        }
        "held-namespace" => in_child(|| {
            unshare(namespaces)?;
            wait_for(a[1]);
            lo()
        }),
        other => Err(io::Error::other(format!("no interface {other}"))),
    }
}

fn socket(family: c_int, kind: c_int, protocol: c_int) -> io::Result<OwnedFd> {
    // SAFETY: plain numbers.
    let fd = check(unsafe { libc::socket(family, kind, protocol) }.into())?;
    // SAFETY: a new descriptor of ours.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as c_int) })
}

/// An ioctl whose argument is all zeros.
fn ioctl(file: &impl AsRawFd, command: u32) -> Outcome {
    let zeros = [null::<c_void>(); 4];
    // SAFETY: both commands only read their argument, which is long enough.
    check(unsafe { libc::ioctl(file.as_raw_fd(), command as _, zeros.as_ptr()) }.into()).map(drop)
}

fn wait_for(file: &str) {
    crate::say("held", "open");
    while !Path::new(file).exists() {
        std::thread::sleep(Duration::from_millis(20));
    }
}
