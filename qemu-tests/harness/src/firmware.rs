//! A node that boots as a physical machine does: UEFI firmware with Secure Boot, an EFI system partition and a root disk. Its
//! suite makes these with `scripts/guests/secure-boot-machine` before it powers the node on. A node with a BIOS and GRUB gets its disks
//! from `scripts/guests/dkms-machine`.

use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;

use crate::fault::Fault;
use crate::images::{repository, run};
use crate::node::Node;

/// The node's root directory on the host, in the node's directory.
pub const ROOT: &str = "root";
/// The socket of the node's serial console, in the node's directory.
const CONSOLE: &str = "console";

/// QEMU's options for the firmware, the EFI system partition and the console of the node with this name.
pub(crate) fn qemu_args(name: &str) -> Vec<String> {
    let firmware = format!("{name}/{ROOT}/opt/firmware");
    // Only System Management Mode may write the variables.
    let words = format!(
        "-machine q35,smm=on -global driver=cfi.pflash01,property=secure,value=on
         -drive if=pflash,format=raw,readonly=on,file={firmware}/usr/share/OVMF/OVMF_CODE_4M.secboot.fd
         -drive if=pflash,format=raw,file={firmware}/variables.fd
         -drive if=none,id=esp,format=raw,readonly=on,file={firmware}/esp.img -device virtio-blk-pci,drive=esp,bootindex=0
         -chardev socket,id=console,path={name}/{CONSOLE},server=on,wait=off,logfile={name}/console.log,logappend=on"
    );
    words.split_whitespace().map(String::from).collect()
}

/// QEMU's options for the disk with GRUB and for the console of the node with this name.
pub(crate) fn grub_args(name: &str) -> Vec<String> {
    let words = format!(
        "-drive if=none,id=grub,format=raw,readonly=on,file={name}/grub.img -device virtio-blk-pci,drive=grub,bootindex=0
         -chardev file,id=console,path={name}/console.log,append=on"
    );
    words.split_whitespace().map(String::from).collect()
}

/// Runs `scripts/guests/dkms-machine` for a node, and returns its output.
pub fn prepare_with_grub(node: &Node, args: &[&str]) -> Result<String, Fault> {
    let script = repository().join("scripts/guests/dkms-machine");
    run(Command::new(script).arg(node.dir()).args(args))
}

/// Runs `scripts/guests/secure-boot-machine` for a node, and returns its output.
pub fn prepare(node: &Node, args: &[&str]) -> Result<String, Fault> {
    let script = repository().join("scripts/guests/secure-boot-machine");
    run(Command::new(script).arg(node.dir()).args(args))
}

/// Connects to a node's serial console. What is written there is typed; the output is also in the console's log.
pub fn keyboard(node: &Node) -> Result<impl Write + use<>, Fault> {
    // A socket's path has at most 107 bytes.
    let dir = std::fs::File::open(node.dir()).map_err(Fault::host("open", node.dir()))?;
    let path = format!("/proc/self/fd/{}/{CONSOLE}", dir.as_raw_fd());
    let connect = || {
        let socket = UnixStream::connect(Path::new(&path))?;
        // The guest would stall on output that nobody reads. This ends with QEMU.
        let mut output = socket.try_clone()?;
        std::thread::spawn(move || std::io::copy(&mut output, &mut std::io::sink()));
        Ok(socket)
    };
    connect().map_err(Fault::host("connect to the console in", node.dir()))
}
