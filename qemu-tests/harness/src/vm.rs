//! One QEMU process, which must not outlive the harness. `Drop` kills it. Failing that, the kernel kills it when the
//! thread that started it exits (setpriv --pdeathsig).

use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::clock;
use crate::fault::Fault;
use crate::firmware;
use crate::images::Images;
use crate::protocol::PORT;
use crate::switch::{node_end, switch_end};
use crate::tpm::Tpm;

/// The life of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// QEMU runs; the guest's agent has not reported yet.
    Booting,
    /// The agent has reported.
    Ready,
    /// The harness ended it.
    Stopped,
    /// QEMU or the agent was lost; a fault.
    Lost,
}

/// What a guest is made of.
#[derive(Clone, Debug)]
pub struct VmSpec {
    /// Host name.
    pub name: String,
    /// Its place in the cluster, from 1; MAC address and IP follow from it.
    pub index: u8,
    /// Its address on the cluster's network.
    pub ip: Ipv4Addr,
    /// Virtual CPUs.
    pub cpus: u8,
    /// Memory in MiB.
    pub memory_mib: u32,
    /// Boots the kernel as it is packaged, which unpacks itself to a random address.
    pub kaslr: bool,
    /// Keeps its memory in a file.
    pub readable_memory: bool,
    /// Has a disk of its own.
    pub disk: bool,
    /// Has a TPM.
    pub tpm: bool,
    /// Boots from its own disks through firmware.
    pub secure_boot: bool,
    /// Words added to the kernel's command line.
    pub kernel_args: Vec<String>,
    /// Words added to QEMU's command line.
    pub qemu_args: Vec<String>,
    /// All nodes of the cluster, for /etc/hosts.
    pub hosts: Vec<(String, Ipv4Addr)>,
}

impl VmSpec {
    /// The hosts in the form that `guest/configure` reads.
    pub(crate) fn host_list(&self) -> String {
        let hosts = self.hosts.iter().map(|(name, ip)| format!("{name}:{ip}"));
        hosts.collect::<Vec<_>>().join(",")
    }
}

/// A running QEMU.
#[derive(Debug)]
pub struct Vm {
    name: String,
    /// `None` for a guest that has never been powered on.
    child: Option<Child>,
    tpm: Option<Tpm>,
    log: PathBuf,
    killed: bool,
}

/// The guests' kernel command line.
/// - The watchdogs are patient, because a busy host can stall a guest.
/// - The console shows only warnings during boot; the initramfs then raises the level.
/// - `norandmaps` lets QEMU reuse the code that it has translated for a program, which then starts three times as fast.
const KERNEL_ARGS: &str = "loglevel=5 printk.devkmsg=on panic=-1 mitigations=off random.trust_cpu=on \
                           no_timer_check tsc=reliable rcupdate.rcu_cpu_stall_timeout=120 watchdog_thresh=60 \
                           sysctl.kernel.hung_task_timeout_secs=600 norandmaps cryptomgr.notests psi=1";

/// What differs between the architectures.
struct Board {
    qemu: &'static str,
    machine: &'static str,
    cpu: &'static str,
    console: &'static str,
}

const X86_64: Board = Board {
    qemu: "qemu-system-x86_64",
    machine: "pc,hpet=off",
    // A plain processor with the kernel's protections. AVX, byte-wise string instructions and a fifth level of page
    // tables are slow to emulate.
    cpu: "qemu64,+rdrand,+smep,+smap,+umip,+popcnt,+ssse3,+sse4.1,+sse4.2",
    console: "ttyS0",
};

const ARM64: Board = Board {
    qemu: "qemu-system-aarch64",
    machine: "virt,gic-version=3",
    // It runs 32-bit programs, and authenticates pointers with an algorithm that is quick to emulate.
    cpu: "max,pauth-impdef=on,sve=off,sme=off,lpa2=off",
    console: "ttyAMA0",
};

impl Vm {
    /// Starts QEMU in `dir`, where the switch's sockets are. Returns the control socket with it. The
    /// calling thread must live as long as the guest is to.
    pub fn start(
        spec: &VmSpec,
        images: &Images,
        payload: &Path,
        dir: &Path,
    ) -> Result<(Self, UnixStream), Fault> {
        let name = &spec.name;
        let node_dir = dir.join(name);
        std::fs::create_dir_all(&node_dir).map_err(Fault::host("create", &node_dir))?;
        let log = node_dir.join("qemu.log");
        let output = File::create(&log).map_err(Fault::host("create", &log))?;
        let errors = output.try_clone().map_err(Fault::host("open", &log))?;
        let (control, guest_end) =
            UnixStream::pair().map_err(Fault::host("make the control socket of", &node_dir))?;

        let board = if images.is_arm64() { ARM64 } else { X86_64 };
        let mut qemu_args = spec.qemu_args.clone();
        // A suite's own processor is one of x86_64.
        if let Some(at) = qemu_args
            .iter()
            .position(|it| it == "-cpu" && images.is_arm64())
        {
            qemu_args.drain(at..at + 2);
        }
        let append = format!(
            "console={} {KERNEL_ARGS} dsi.node={name} dsi.addr={}/24 dsi.hosts={} {}",
            board.console,
            spec.ip,
            spec.host_list(),
            spec.kernel_args.join(" ")
        );
        let drive = |id: &str, image: &Path, readonly: &str| {
            let file = image.display().to_string().replace(',', ",,");
            [
                "-drive".into(),
                format!("file={file},format=raw,if=none,id={id},readonly={readonly},cache=unsafe"),
                "-device".into(),
                format!("virtio-blk-pci,drive={id},serial={id}"),
            ]
        };
        let disk = |id: &str, image: &Path| drive(id, image, "on");
        let tpm = spec.tpm.then(|| Tpm::start(&node_dir)).transpose()?;
        let (boot, shared_disks) = if spec.secure_boot && node_dir.join("grub.img").exists() {
            (firmware::grub_args(name), Vec::new())
        } else if spec.secure_boot {
            (firmware::qemu_args(name), Vec::new())
        } else {
            let kernel = if spec.kaslr {
                &images.vmlinuz
            } else {
                &images.vmlinux
            };
            let boot = [
                "-kernel",
                &kernel.to_string_lossy(),
                "-initrd",
                &images.initramfs.to_string_lossy(),
                "-append",
                append.trim(),
                "-chardev",
                &format!("file,id=console,path={name}/console.log,append=on"),
            ]
            .map(String::from);
            let mut disks = vec![
                disk("base", &images.base),
                disk("kernel", &images.kernel),
                disk("payload", payload),
            ];
            disks.extend(images.programs.iter().map(|image| disk("programs", image)));
            (boot.to_vec(), disks.concat())
        };
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "KILL", "--", board.qemu])
            .args([
                "-nodefaults",
                "-no-user-config",
                "-display",
                "none",
                "-no-reboot",
            ])
            .args([
                "-name",
                name,
                "-machine",
                board.machine,
                // One thread for all of a guest's processors: QEMU 7.2 with a thread for each can run stale
                // code where a kernel patches itself, and the bare kernel then panics with "Oops: int3".
                "-accel",
                "tcg,thread=single",
                "-cpu",
                board.cpu,
            ])
            .args([
                "-smp",
                &spec.cpus.to_string(),
                "-m",
                &spec.memory_mib.to_string(),
            ])
            .args(boot)
            .args(["-serial", "chardev:console"])
            .args([
                "-chardev",
                "socket,id=control,fd=0",
                "-device",
                // Each possible port adds two descriptors to every poll of QEMU's main loop.
                "virtio-serial-pci,max_ports=2",
            ])
            .args([
                "-device",
                &format!("virtserialport,chardev=control,name={PORT}"),
            ])
            .args(shared_disks)
            .args(
                spec.disk
                    .then(|| drive(OWN_DISK, &disk_of(&node_dir), "off"))
                    .into_iter()
                    .flatten(),
            )
            .args([
                "-netdev",
                &format!(
                    "dgram,id=lan,local.type=unix,local.path={},remote.type=unix,remote.path={}",
                    node_end(name),
                    switch_end(name)
                ),
            ])
            .args([
                "-device",
                &format!("virtio-net-pci,netdev=lan,mac={},romfile=", mac(spec.index)),
            ])
            .args(
                spec.readable_memory
                    .then(|| ram(spec))
                    .into_iter()
                    .flatten(),
            )
            .args(tpm.iter().flat_map(|_| Tpm::qemu_args(name)))
            .args(qemu_args)
            .current_dir(dir)
            .stdin(Stdio::from(OwnedFd::from(guest_end)))
            .stdout(output)
            .stderr(errors);
        clock::configure(&mut command)?;
        let child = command.spawn().map_err(|error| Fault::Qemu {
            node: name.clone(),
            detail: format!(
                "cannot be started: {error}; setpriv (util-linux) and {} are needed: make setup",
                board.qemu
            ),
        })?;
        Ok((
            Self {
                name: name.clone(),
                child: Some(child),
                tpm,
                log,
                killed: false,
            },
            control,
        ))
    }

    /// A guest that is not powered on yet, and a control socket that leads nowhere.
    pub fn off(spec: &VmSpec, dir: &Path) -> Result<(Self, UnixStream), Fault> {
        let node_dir = dir.join(&spec.name);
        std::fs::create_dir_all(&node_dir).map_err(Fault::host("create", &node_dir))?;
        let (control, _) =
            UnixStream::pair().map_err(Fault::host("make the control socket of", &node_dir))?;
        let vm = Self {
            name: spec.name.clone(),
            child: None,
            tpm: None,
            log: node_dir.join("qemu.log"),
            killed: true,
        };
        Ok((vm, control))
    }

    /// Fails if QEMU has ended.
    pub fn check_alive(&mut self) -> Result<(), Fault> {
        let Some(child) = &mut self.child else {
            return Err(self.ended("it was never started"));
        };
        match child.try_wait() {
            Ok(None) => Ok(()),
            Ok(Some(status)) => Err(self.ended(&status.to_string())),
            Err(error) => Err(self.ended(&error.to_string())),
        }
    }

    fn ended(&self, how: &str) -> Fault {
        let said = std::fs::read_to_string(&self.log).unwrap_or_default();
        Fault::Qemu {
            node: self.name.clone(),
            detail: format!("it ended ({how}); it said: {}", said.trim()),
        }
    }

    /// QEMU's process id on the host, or 0 if it was never started.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().map_or(0, Child::id)
    }

    /// The processor time that QEMU has used on the host, while it runs.
    pub(crate) fn cpu_time(&self) -> Option<Duration> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).ok()?;
        // After the name, utime and stime are the 12th and 13th fields. Linux counts them in hundredths of a second.
        let fields = stat.rsplit_once(')')?.1.split_whitespace();
        let ticks = fields
            .skip(11)
            .take(2)
            .map(|field| field.parse::<u64>().ok());
        Some(Duration::from_millis(ticks.sum::<Option<u64>>()? * 10))
    }

    /// Ends the guest at once, as a power cut does.
    pub fn kill(&mut self) {
        // Another one may run in its place by now.
        if std::mem::replace(&mut self.killed, true) {
            return;
        }
        if let Some(child) = &mut self.child {
            // It may have ended by itself.
            let _ = child.kill();
            let _ = child.wait();
        }
        self.tpm = None;
        // Few have one.
        let _ = std::fs::remove_file(self.log.with_file_name(MEMORY));
    }
}

/// Serial number of a guest's own disk.
pub const OWN_DISK: &str = "own";

/// The file of a guest's own disk, in the guest's directory.
pub fn disk_of(node_dir: &Path) -> PathBuf {
    node_dir.join("disk.ext4")
}

/// Name of the file of a guest's memory.
const MEMORY: &str = "memory";

/// Makes a guest's memory that file, where QEMU runs.
fn ram(spec: &VmSpec) -> [String; 4] {
    let file = format!("{}/{MEMORY}", spec.name);
    [
        "-object".into(),
        format!(
            "memory-backend-file,id=ram,size={}M,mem-path={file},share=on",
            spec.memory_mib
        ),
        "-machine".into(),
        "memory-backend=ram".into(),
    ]
}

impl Drop for Vm {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The MAC address of the node with this index.
pub fn mac(index: u8) -> String {
    format!("52:54:00:77:00:{index:02x}")
}
