//! A cluster: nodes that were booted together on one network.

use std::any::Any;
use std::fs::{self, File};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::fault::{Failure, Fault};
use crate::images::{self, Images};
use crate::node::{Guest, Node};
use crate::snapshot::Snapshot;
use crate::switch::Switch;
use crate::vm::{Phase, Vm, VmSpec, disk_of};

/// How long a guest may take to boot on a busy machine.
pub(crate) const BOOT_PATIENCE: Duration = Duration::from_secs(600);

/// Size of a node's own disk.
const DISK: &str = "128M";
/// The same of one that bears all that an installed node writes.
const ROOT_DISK: &str = "2G";

/// Turns SELinux on, with every denial on the console.
const SELINUX_ARGS: &[&str] = &["security=selinux", "sysctl.kernel.printk_ratelimit=0"];

/// What has an installed node's kernel start systemd, which starts the tests' agent, and keep on the node's own disk what it writes.
const INSTALLED_ARGS: &[&str] = &[
    "dsi.root=own",
    "init=/usr/lib/systemd/systemd",
    "systemd.wants=dsi-agent.service",
    // There is nobody to log in.
    "systemd.mask=getty.target",
    // systemd's progress would mix with the kernel's log.
    "systemd.show_status=0",
    "systemd.log_target=journal",
    // Each of these costs an emulated machine seconds at every boot, and no service needs them.
    "systemd.mask=ldconfig.service",
    "systemd.mask=systemd-journal-catalog-update.service",
    "systemd.mask=modprobe@.service",
    "systemd.mask=dev-hugepages.mount",
    "systemd.mask=sys-kernel-debug.mount",
    "systemd.mask=sys-fs-fuse-connections.mount",
];

/// How often guests are booted until their clocks run right.
const CLOCK_TRIES: u32 = 5;

/// By which factor they may run too fast.
const CLOCK_ERROR: f64 = 1.25;

/// How much more memory a kernel with its checkers on (`scripts/kernel/debug`) wants.
const DEBUG_MEMORY: u32 = 3;

/// Further arguments for the debug kernel.
/// - `no5lvl`: KASAN reports a five-level address as wild if an interrupt arrives during the detection of CPU features.
/// - `acpi=noirq`: the ACPI interpreter can time out on interrupt routing, after half a minute for each device. This also
///   disables the APIC and all CPUs but the first, so a guest with several CPUs must do without it.
const fn debug_args(cpus: u8) -> &'static [&'static str] {
    match cpus {
        1 => &["no5lvl", "acpi=noirq"],
        _ => &["no5lvl"],
    }
}

/// A node that a suite wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeSpec {
    /// Host name.
    pub name: &'static str,
    /// Virtual CPUs.
    pub cpus: u8,
    /// Memory in MiB.
    pub memory_mib: u32,
    /// Boots the kernel as it is packaged, which unpacks itself to a random address. Without this it is
    /// unpacked before, which saves seconds of emulation and leaves it at its linked address.
    pub kaslr: bool,
    /// Whether its memory is a file, `NODE/memory` in the cluster's directory, for as long as it runs.
    pub readable_memory: bool,
    /// Whether it has a disk of its own, which outlives a power cut. Everything else that it writes is in its memory.
    pub disk: bool,
    /// Whether it has a TPM.
    pub tpm: bool,
    /// Whether it is a machine as others have them: systemd starts its services, and all that it writes is on its disk.
    pub installed: bool,
    /// Whether it boots from its own disks through [firmware](crate::firmware): UEFI, or a BIOS if its suite makes a
    /// disk with GRUB. It is off until its suite powers it on.
    pub secure_boot: bool,
    /// Words added to the kernel's command line.
    pub kernel_args: &'static [&'static str],
    /// Words added to QEMU's command line.
    pub qemu_args: &'static [&'static str],
}

impl NodeSpec {
    /// A node with one CPU and the usual memory.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            cpus: 1,
            memory_mib: 512,
            kaslr: false,
            readable_memory: false,
            disk: false,
            tpm: false,
            installed: false,
            secure_boot: false,
            kernel_args: &[],
            qemu_args: &[],
        }
    }

    /// The same with this many CPUs.
    pub const fn cpus(mut self, cpus: u8) -> Self {
        self.cpus = cpus;
        self
    }

    /// The same with this memory.
    pub const fn memory_mib(mut self, memory_mib: u32) -> Self {
        self.memory_mib = memory_mib;
        self
    }

    /// The same with the kernel at a random address.
    pub const fn kaslr(mut self) -> Self {
        self.kaslr = true;
        self
    }

    /// The same with memory that can be read from outside.
    pub const fn readable_memory(mut self) -> Self {
        self.readable_memory = true;
        self
    }

    /// The same with a disk of its own.
    pub const fn disk(mut self) -> Self {
        self.disk = true;
        self
    }

    /// The same with a TPM. It boots the packaged kernel: with an unpacked one, QEMU 7.2 puts the initramfs over ACPI's tables,
    /// which a TPM makes longer.
    pub const fn tpm(mut self) -> Self {
        self.tpm = true;
        self.kaslr()
    }

    /// The same with systemd, and a disk with all that it writes.
    pub const fn installed(mut self) -> Self {
        self.installed = true;
        self.disk()
    }

    /// The same with UEFI firmware, Secure Boot, a TPM and a disk.
    pub const fn secure_boot(mut self) -> Self {
        self.secure_boot = true;
        self.tpm().disk()
    }

    /// The same with GRUB and a disk.
    pub const fn grub(mut self) -> Self {
        self.secure_boot = true;
        self.disk()
    }

    /// The same with words added to QEMU's command line.
    pub const fn qemu_args(mut self, args: &'static [&'static str]) -> Self {
        self.qemu_args = args;
        self
    }

    /// The same with words added to the kernel's command line.
    pub const fn kernel_args(mut self, args: &'static [&'static str]) -> Self {
        self.kernel_args = args;
        self
    }
}

/// The kernel and the payload of a node.
#[derive(Clone)]
pub(crate) struct Boot {
    pub images: Images,
    pub payload: PathBuf,
}

impl Boot {
    fn start(&self, spec: &VmSpec, dir: &Path) -> Result<(Vm, UnixStream), Fault> {
        Vm::start(spec, &self.images, &self.payload, dir)
    }
}

/// Booted nodes on one switch. All of it ends when this is dropped.
pub struct Cluster {
    nodes: Vec<Node>,
    /// The network between the nodes.
    pub switch: Switch,
    /// The images that the nodes run from.
    pub images: Images,
    /// What one test of a suite leaves to the next.
    pub kept: Option<Box<dyn Any + Send>>,
    specs: Vec<(VmSpec, Boot)>,
    dir: PathBuf,
    // The sockets' short path leads through this descriptor.
    _sockets: File,
}

/// Address of the node with this index on the cluster's network.
pub fn address(index: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, index)
}

/// Its IPv6 address there.
pub fn address6(index: u8) -> Ipv6Addr {
    Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, index.into())
}

/// Makes an empty disk in a node's directory. All of it is root's to fill.
fn make_disk(node_dir: &Path, size: &str) -> Result<(), Fault> {
    fs::create_dir_all(node_dir).map_err(Fault::host("create", node_dir))?;
    let mut mke2fs = Command::new("mke2fs");
    mke2fs.args(["-q", "-t", "ext4", "-m", "0"]);
    images::run(mke2fs.arg(disk_of(node_dir)).arg(size)).map(drop)
}

/// Whether no node's clock has gone further since it was started than the host's. One that goes slow makes deadlines longer,
/// and no more. It is a fault when there are no more tries.
fn are_right<'a>(
    nodes: impl IntoIterator<Item = &'a Node>,
    started: Instant,
    tries: &mut u32,
) -> Result<bool, Fault> {
    let fault = |detail: String| Fault::Prepare {
        what: "the guests' clocks".into(),
        detail,
    };
    for node in nodes
        .into_iter()
        .filter(|node| node.phase() == Phase::Ready)
    {
        let text = node
            .read("/proc/uptime")
            .map_err(|failure| fault(failure.to_string()))?;
        let text = String::from_utf8_lossy(&text).into_owned();
        let uptime = text
            .split_whitespace()
            .next()
            .and_then(|up| up.parse().ok());
        let uptime: f64 = uptime.ok_or_else(|| fault(text))?;
        let most = started.elapsed().as_secs_f64() * CLOCK_ERROR;
        if uptime > most {
            let detail = format!(
                "the clock of {} has gone {uptime:.1} s where {most:.1} s are the most",
                node.name
            );
            *tries -= 1;
            if *tries == 0 {
                return Err(fault(detail));
            }
            println!("     {detail}: booting again");
            return Ok(false);
        }
    }
    Ok(true)
}

impl Cluster {
    /// Boots nodes with the payload disk; logs, sockets and the capture go to `dir`, which is emptied.
    /// Must be called by a thread that lives as long as the cluster.
    ///
    /// A kernel measures its clock when it starts, and gets it wrong by any factor if its emulated processor has to wait
    /// for a real one just then. Nodes whose clocks run too fast are booted again: their deadlines would be none.
    pub fn boot(
        specs: &[NodeSpec],
        images: &Images,
        payload: &Path,
        dir: &Path,
    ) -> Result<Self, Fault> {
        let boot = Boot {
            images: images.clone(),
            payload: payload.to_owned(),
        };
        Self::boot_or_restore(specs, [&boot, &boot], dir, None)
    }

    /// As [`Cluster::boot`], but the nodes take turns at two kernels, and those that fit the snapshot are restored.
    pub(crate) fn boot_or_restore(
        specs: &[NodeSpec],
        boots: [&Boot; 2],
        dir: &Path,
        snapshot: Option<&Snapshot>,
    ) -> Result<Self, Fault> {
        let mut tries = CLOCK_TRIES;
        loop {
            let started = Instant::now();
            let cluster = Self::boot_once(specs, boots, dir, snapshot)?;
            // A clock that counts instructions is not to be like ours.
            if specs.iter().any(|spec| spec.qemu_args.contains(&"-icount")) {
                return Ok(cluster);
            }
            // The snapshot's clock was checked when it booted.
            let nodes = cluster.nodes.iter().zip(specs);
            let booted = nodes.filter(|(_, spec)| !snapshot.is_some_and(|_| Snapshot::fits(spec)));
            if are_right(booted.map(|(node, _)| node), started, &mut tries)? {
                return Ok(cluster);
            }
        }
    }

    /// Boots a node again after [`Cluster::power_off`]: with what is on its disk, and without what was in its memory.
    pub fn power_on(&mut self, name: &str) -> Result<(), Fault> {
        let nodes = self.nodes.iter_mut().zip(&self.specs);
        for (node, (spec, boot)) in nodes.filter(|(node, _)| node.name == name) {
            let mut tries = CLOCK_TRIES;
            loop {
                let started = Instant::now();
                let (vm, control) = boot.start(spec, &self.dir)?;
                node.restart(vm, control)?;
                // Firmware, a full initramfs and udev take several times as long.
                node.wait_ready(started + BOOT_PATIENCE * if spec.secure_boot { 3 } else { 1 })?;
                if are_right([&*node], started, &mut tries)? {
                    break;
                }
                node.power_off();
            }
        }
        Ok(())
    }

    /// Powers a node on and returns at once, for a boot that may stop before the agent runs.
    pub fn start(&mut self, name: &str) -> Result<(), Fault> {
        let nodes = self.nodes.iter_mut().zip(&self.specs);
        for (node, (spec, boot)) in nodes.filter(|(node, _)| node.name == name) {
            let (vm, control) = boot.start(spec, &self.dir)?;
            node.restart(vm, control)?;
        }
        Ok(())
    }

    /// Shuts an installed node down in order, as an administrator does, and boots it again.
    pub fn reboot(&mut self, name: &str) -> Result<(), Failure> {
        let node = self.node(name)?;
        let mark = node.kernel_mark();
        node.run(&["systemctl", "start", "--no-block", "reboot.target"])?
            .ok()?;
        node.wait_kernel_line(mark, "reboot: Restarting system")?;
        self.power_off(name);
        Ok(self.power_on(name)?)
    }

    fn boot_once(
        specs: &[NodeSpec],
        boots: [&Boot; 2],
        dir: &Path,
        snapshot: Option<&Snapshot>,
    ) -> Result<Self, Fault> {
        let snapshot_for = |spec| snapshot.filter(|_| Snapshot::fits(spec));
        let _ = fs::remove_dir_all(dir);
        fs::create_dir_all(dir).map_err(Fault::host("create", dir))?;
        let sockets = File::open(dir).map_err(Fault::host("open", dir))?;
        // A socket's path has at most 107 bytes, and a checkout may lie deeper.
        let short = PathBuf::from(format!("/proc/self/fd/{}", sockets.as_raw_fd()));
        let names: Vec<String> = specs.iter().map(|spec| spec.name.to_owned()).collect();
        let switch = Switch::start(&names, &short, &dir.join("wire.pcap"))?;

        let indices: Vec<u8> = (1..=u8::MAX).take(specs.len()).collect();
        let hosts: Vec<_> = specs
            .iter()
            .zip(&indices)
            .map(|(spec, i)| (spec.name.to_owned(), address(*i)))
            .collect();
        let (mut nodes, mut vm_specs) = (Vec::new(), Vec::new());
        for ((spec, index), boot) in specs.iter().zip(indices).zip(boots.into_iter().cycle()) {
            let images = &boot.images;
            let vm_spec = VmSpec {
                name: spec.name.to_owned(),
                index,
                ip: address(index),
                cpus: spec.cpus,
                memory_mib: match (images.is_debug(), spec.readable_memory) {
                    (false, _) => spec.memory_mib,
                    // All of it is written over and searched.
                    (true, true) => spec.memory_mib * 2,
                    (true, false) => spec.memory_mib * DEBUG_MEMORY,
                },
                kaslr: spec.kaslr,
                readable_memory: spec.readable_memory,
                disk: spec.disk,
                tpm: spec.tpm,
                secure_boot: spec.secure_boot,
                kernel_args: spec
                    .kernel_args
                    .iter()
                    .chain(if images.is_debug() {
                        debug_args(spec.cpus)
                    } else {
                        &[]
                    })
                    .chain(if spec.installed { INSTALLED_ARGS } else { &[] })
                    .chain(if images.has_selinux() {
                        SELINUX_ARGS
                    } else {
                        &[]
                    })
                    .map(|arg| (*arg).to_owned())
                    .collect(),
                qemu_args: spec.qemu_args.iter().map(|arg| (*arg).to_owned()).collect(),
                hosts: hosts.clone(),
            };
            if spec.disk && !spec.secure_boot {
                make_disk(
                    &dir.join(spec.name),
                    if spec.installed { ROOT_DISK } else { DISK },
                )?;
            }
            let (vm, control) = if spec.secure_boot {
                Vm::off(&vm_spec, dir)?
            } else if let Some(snapshot) = snapshot_for(spec) {
                boot.start(&snapshot.loaded_by(&vm_spec), dir)?
            } else {
                boot.start(&vm_spec, dir)?
            };
            nodes.push(Node::new(&vm_spec, vm, control, dir)?);
            vm_specs.push((vm_spec, boot.clone()));
        }
        let deadline = Instant::now() + BOOT_PATIENCE;
        for ((node, spec), (vm_spec, _)) in nodes.iter_mut().zip(specs).zip(&vm_specs) {
            if spec.secure_boot {
                node.power_off();
            } else if snapshot_for(spec).is_some() {
                Snapshot::resume(node, vm_spec, deadline)?;
            } else {
                node.wait_ready(deadline)?;
            }
        }
        Ok(Self {
            nodes,
            switch,
            images: boots[0].images.clone(),
            kept: None,
            specs: vm_specs,
            dir: dir.to_owned(),
            _sockets: sockets,
        })
    }

    /// The node of this name. Asking for one that the suite has not named is a fault of the suite.
    pub fn node(&self, name: &str) -> Result<&Node, Fault> {
        self.nodes
            .iter()
            .find(|node| node.name == name)
            .ok_or_else(|| Fault::Prepare {
                what: "the suite".into(),
                detail: format!("it asks for a node '{name}' that it has not named"),
            })
    }

    /// All nodes.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The processor time that the running nodes have used on the host.
    pub(crate) fn cpu_time(&self) -> Duration {
        self.nodes.iter().map(Node::cpu_time).sum()
    }

    /// What ends the nodes from another thread.
    pub(crate) fn guests(&self) -> Vec<Guest> {
        self.nodes.iter().map(Node::guest).collect()
    }

    /// Pulls a node's plug.
    pub fn power_off(&mut self, name: &str) {
        for node in self.nodes.iter_mut().filter(|node| node.name == name) {
            node.power_off();
        }
    }

    /// Where this run's logs are.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Fails if a node that should run does not answer.
    pub fn check_alive(&self) -> Result<(), Fault> {
        self.nodes
            .iter()
            .filter(|node| node.phase() == Phase::Ready)
            .try_for_each(Node::ping)
    }

    /// What the nodes' kernels have complained of since this was last asked.
    pub fn new_complaints(&self) -> Vec<String> {
        let of = |node: &Node| {
            node.new_complaints()
                .into_iter()
                .map(move |line| (node.name.clone(), line))
                .collect::<Vec<_>>()
        };
        self.nodes
            .iter()
            .flat_map(of)
            .map(|(name, line)| format!("{name}: {line}"))
            .collect()
    }

    /// Copies the guests' logs to the host.
    pub fn collect_logs(&self) {
        self.nodes.iter().for_each(Node::collect_logs);
    }

    /// A place in each node's console.
    pub fn console_marks(&self) -> Vec<u64> {
        self.nodes.iter().map(Node::kernel_mark).collect()
    }

    /// The tails of all logs, for a failure's report.
    pub fn log_tails(&self, lines: usize) -> String {
        self.log_tails_since(&vec![0; self.nodes.len()], lines)
    }

    /// The same, consoles from their marks on.
    pub fn log_tails_since(&self, marks: &[u64], lines: usize) -> String {
        let nodes = self.nodes.iter().zip(marks);
        nodes
            .map(|(node, mark)| node.log_tails(*mark, lines))
            .collect()
    }
}
