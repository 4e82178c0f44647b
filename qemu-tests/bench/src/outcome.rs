//! What a guest answers, read line by line into an [`Outcome`]; and every way in which a run can go wrong.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// What a guest runs beside the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Config {
    /// The stock kernel without the module.
    Bare,
    /// The module with `hooks_only=1`: every hook claimed, each lets everything pass.
    Hooks,
    /// The module with node map, keys and an enforcing long-form policy; every packet labelled and verified.
    Dsm,
    /// The same under a short-form policy, whose rules have ports and allow UDP answers as replies. The main column.
    Ports,
    /// As [`Config::Ports`], but permissive and without the workload's rules, so that every flow is a would-deny.
    Permissive,
    /// An nftables verdict map by the sender's address.
    NftMap,
    /// BPF programs in the hooks, each of which asks a hash map.
    BpfLsm,
    /// SELinux, with CIPSO labels on the packets.
    Cipso,
    /// As [`Config::Dsm`], with so many rules beside the workload's own.
    Rules(u32),
    /// As [`Config::Dsm`], beside another process that has so many connected TCP sockets open.
    Sockets(u32),
    /// As [`Config::Bare`], beside the same process.
    BareSockets(u32),
    /// As [`Config::Dsm`]; what memory grows by is measured, and no operation.
    Memory,
    /// The same without the module.
    BareMemory,
    /// As [`Config::Ports`], through a translated service address and from a masqueraded container.
    Nat,
    /// The same under the policy of [`Config::Permissive`].
    PermissiveNat,
    /// The same without the module.
    BareNat,
    /// As [`Config::Ports`], through a WireGuard tunnel.
    WireGuard,
    /// The same under a policy with the default attributes, which requires encryption.
    Encrypted,
    /// The same without the module.
    BareWireGuard,
    /// As [`Config::Ports`], with a server outside that a rule allows by its address.
    Address,
    /// The same by its name, which has so many addresses.
    Names(u32),
    /// New flows with a peer outside, without the module.
    BareOutside,
    /// The same under the policy of [`Config::Ports`], which also denies so many other networks to 500 zones.
    Networks(u32),
    /// Long-lived flows between two namespaces, without the module.
    BarePods,
    /// The same between two of a cluster's 25,000 pods, under the policy of [`Config::Ports`].
    IdlePods,
    /// The same while 50 pods start each second, and each invalidates the caches.
    StartingPods,
    /// Operations on files without the module. This configuration and the following ones have ext4 as their root.
    BareFiles,
    /// The same in `default`, while other zones are confined.
    DefaultFiles,
    /// The same in a zone of a policy without file rules.
    OpenFiles,
    /// The same in a confined zone of a policy with so many paths.
    Confined(u32),
    /// The same in a strict zone of the policy with ten paths.
    Strict,
    /// The same under an AppArmor profile that is equivalent to the policy with ten paths.
    AppArmor,
    /// A confined zone that opens a file a hundred times a second, beside 5,000 mounts.
    StillMounts,
    /// The same while the mounts change ten times a second.
    BusyMounts,
    /// nginx and its client in zones of a policy without file rules.
    OpenNginx,
    /// The same in confined zones.
    ConfinedNginx,
    /// Customers' logins, files and flows without the module.
    BareAccounts,
    /// The same under a policy with `<accounts>`.
    Accounts,
}

/// Configurations that share their surroundings and operations, and so a table.
pub struct Group {
    /// The first is the base of the ratios.
    pub configs: &'static [Config],
    /// The operations' names and descriptions.
    pub operations: &'static [(&'static str, &'static str)],
}

/// Through NAT.
pub const NAT: Group = Group {
    configs: &[Config::BareNat, Config::Nat, Config::PermissiveNat],
    operations: &[
        ("service_udp_conn", "service address: UDP round trip"),
        ("service_tcp_pp", "service address: TCP round trip"),
        ("service_tcp_crc", "service address: TCP open and close"),
        ("masq_udp_conn", "masqueraded: UDP round trip"),
        ("masq_tcp_pp", "masqueraded: TCP round trip"),
        ("masq_tcp_crc", "masqueraded: TCP open and close"),
        (
            "nat_udp_outside",
            "untranslated: UDP round trip, peer outside",
        ),
    ],
};

/// Through a tunnel.
pub const WIREGUARD: Group = Group {
    configs: &[Config::BareWireGuard, Config::WireGuard, Config::Encrypted],
    operations: &[
        ("wg_udp_conn", "WireGuard: UDP round trip"),
        ("wg_tcp_pp", "WireGuard: TCP round trip"),
        ("wg_tcp_crc", "WireGuard: TCP open and close"),
        ("wg_tcp_bulk_kib", "WireGuard: TCP bulk, per KiB"),
        ("wg6_udp_conn", "WireGuard, IPv6: UDP round trip"),
        ("wg6_tcp_pp", "WireGuard, IPv6: TCP round trip"),
        ("wg6_tcp_crc", "WireGuard, IPv6: TCP open and close"),
        ("wg6_tcp_bulk_kib", "WireGuard, IPv6: TCP bulk, per KiB"),
    ],
};

/// Under a rule by host name.
pub const NAMES: Group = Group {
    configs: &[Config::Address, Config::Names(1), Config::Names(5_000)],
    operations: &[
        ("host_tcp_crc", "to the host: TCP open and close"),
        ("host_tcp_pp", "to the host: TCP round trip"),
        ("host_udp_conn", "to the host: UDP round trip"),
        ("host_udp_stub", "to the host: query from a new socket"),
        ("host_udp_unconn", "to the host: unconnected datagram"),
        ("beside_tcp_crc", "in the cluster: TCP open and close"),
        ("beside_tcp_pp", "in the cluster: TCP round trip"),
        ("beside_udp_conn", "in the cluster: UDP round trip"),
    ],
};

/// Beside a block list.
pub const NETWORKS: Group = Group {
    configs: &[
        Config::BareOutside,
        Config::Networks(0),
        Config::Networks(100_000),
    ],
    operations: &[
        ("outside_tcp_crc", "peer outside: TCP open and close"),
        ("outside_udp_stub", "peer outside: query from a new socket"),
        ("neighbour_tcp_crc", "list's neighbour: TCP open and close"),
        (
            "neighbour_udp_stub",
            "list's neighbour: query from a new socket",
        ),
    ],
};

/// Between pods.
pub const PODS: Group = Group {
    configs: &[Config::BarePods, Config::IdlePods, Config::StartingPods],
    operations: &[
        ("pod_udp_conn", "between pods: UDP round trip"),
        ("pod_tcp_pp", "between pods: TCP round trip"),
        ("pod_tcp_crc", "between pods: TCP open and close"),
    ],
};

/// Opening and closing files.
pub const FILES: Group = Group {
    configs: &[
        Config::BareFiles,
        Config::DefaultFiles,
        Config::OpenFiles,
        Config::Confined(10),
        Config::Confined(10_000),
        Config::Strict,
        Config::AppArmor,
    ],
    operations: &[
        ("read_shallow", "open to read, close: unlisted, 2 names"),
        ("read_deep", "open to read, close: unlisted, 7 names"),
        ("read_relative", "the same by openat in its directory"),
        ("read_private", "open to read, close: private, 5 names"),
        ("write_listed", "open to write, close: listed, 4 names"),
        ("create_private", "create, close, unlink: private"),
        ("create_shared", "create, close, unlink: /tmp"),
        ("execve", "execve"),
    ],
};

/// Opening a file on a container host.
pub const MOUNTS: Group = Group {
    configs: &[Config::StillMounts, Config::BusyMounts],
    operations: &[
        ("open_median", "5,000 mounts: open, median"),
        ("open_p99", "5,000 mounts: open, 99th percentile"),
    ],
};

/// A server that opens a file for every request.
pub const NGINX: Group = Group {
    configs: &[Config::OpenNginx, Config::ConfinedNginx],
    operations: &[("nginx_keepalive", "nginx under wrk, keep-alive: a request")],
};

/// Shared hosting.
pub const ACCOUNTS: Group = Group {
    configs: &[Config::BareAccounts, Config::Accounts],
    operations: &[
        ("login_1", "1 account: fork, setuid, execve, exit"),
        ("login_5000", "5,000 accounts: fork, setuid, execve, exit"),
        ("own_open_1", "1 account: open own file, close"),
        ("own_open_5000", "5,000 accounts: open own file, close"),
        ("own_flow_1", "1 account: TCP connect, reset"),
        ("own_flow_5000", "5,000 accounts: TCP connect, reset"),
    ],
};

/// All groups, in the order of the tables.
pub const GROUPS: [Group; 9] = [
    NAT, WIREGUARD, NAMES, NETWORKS, PODS, FILES, MOUNTS, NGINX, ACCOUNTS,
];

/// The operations of all groups.
pub fn group_operations() -> impl Iterator<Item = (&'static str, &'static str)> {
    GROUPS.into_iter().flat_map(|g| g.operations).copied()
}

/// What memory is measured of, and what each is; the last three without the module would be nothing.
pub const MEMORY: [(&str, &str); 6] = [
    ("process", "process of a zone"),
    ("tcp_socket", "TCP socket of a zone, connected"),
    ("udp_socket", "UDP socket of a zone that has sent"),
    ("rule", "rule of the policy"),
    ("node", "node, with an address and a key"),
    ("module", "the module itself"),
];

/// What the counts are to be flat over: configurations that differ in one number only, the smallest first.
pub const SCALES: [&[Config]; 3] = [
    &[
        Config::Rules(10),
        Config::Rules(1_000),
        Config::Rules(100_000),
        Config::Rules(1_000_000),
    ],
    &[
        Config::Sockets(10),
        Config::Sockets(1_000),
        Config::Sockets(100_000),
    ],
    &[
        Config::BareSockets(10),
        Config::BareSockets(1_000),
        Config::BareSockets(100_000),
    ],
];

impl Config {
    /// All that the table is of, in its order.
    pub const ALL: [Self; 8] = [
        Self::Bare,
        Self::Ports,
        Self::Permissive,
        Self::Hooks,
        Self::Dsm,
        Self::NftMap,
        Self::BpfLsm,
        Self::Cipso,
    ];

    /// Those of them that also measure [`SCTP`].
    pub const WITH_SCTP: [Self; 2] = [Self::Bare, Self::Ports];

    /// The kernel's security modules: those that the configuration is about and no other.
    pub fn lsm(self) -> &'static str {
        match self {
            Self::BpfLsm => "capability,bpf",
            Self::Cipso => "capability,selinux",
            Self::AppArmor => "capability,apparmor",
            _ => "capability",
        }
    }

    /// Whether it belongs to `make bench-files`.
    pub fn is_of_files(self) -> bool {
        [FILES, MOUNTS, NGINX, ACCOUNTS]
            .iter()
            .any(|it| it.configs.contains(&self))
    }

    /// For a permissive configuration, the enforcing one that it is compared with.
    pub fn enforcing(self) -> Option<Self> {
        match self {
            Self::Permissive => Some(Self::Ports),
            Self::PermissiveNat => Some(Self::Nat),
            _ => None,
        }
    }

    /// Its group, if it has operations of its own.
    pub fn group(self) -> Option<Group> {
        GROUPS.into_iter().find(|g| g.configs.contains(&self))
    }

    /// The names of the operations that it measures.
    pub fn operations(self) -> Vec<&'static str> {
        let all = match self.group() {
            Some(group) => group.operations.to_vec(),
            None if Self::WITH_SCTP.contains(&self) => operations().chain(SCTP).collect(),
            None if Self::ALL.contains(&self) => operations().collect(),
            None if matches!(self, Self::Memory | Self::BareMemory) => Vec::new(),
            None => OPERATIONS.to_vec(),
        };
        all.into_iter().map(|(name, _)| name).collect()
    }

    /// The configuration's name in the table and in the JSON.
    pub fn name(self) -> String {
        match self {
            Self::Bare => "bare".into(),
            Self::Hooks => "hooks".into(),
            Self::Dsm => "dsm".into(),
            Self::Ports => "ports".into(),
            Self::Permissive => "permissive".into(),
            Self::NftMap => "nft_map".into(),
            Self::BpfLsm => "bpf_lsm".into(),
            Self::Cipso => "cipso".into(),
            Self::Rules(n) => format!("rules_{n}"),
            Self::Sockets(n) => format!("sockets_{n}"),
            Self::BareSockets(n) => format!("bare_sockets_{n}"),
            Self::Memory => "memory".into(),
            Self::BareMemory => "bare_memory".into(),
            Self::Nat => "dsm_nat".into(),
            Self::PermissiveNat => "permissive_nat".into(),
            Self::BareNat => "bare_nat".into(),
            Self::WireGuard => "dsm_wg".into(),
            Self::Encrypted => "encrypted".into(),
            Self::BareWireGuard => "bare_wg".into(),
            Self::Address => "address".into(),
            Self::Names(n) => format!("names_{n}"),
            Self::BareOutside => "bare_outside".into(),
            Self::Networks(n) => format!("networks_{n}"),
            Self::BarePods => "bare_pods".into(),
            Self::IdlePods => "idle_pods".into(),
            Self::StartingPods => "starting_pods".into(),
            Self::BareFiles => "bare_fs".into(),
            Self::DefaultFiles => "default".into(),
            Self::OpenFiles => "open".into(),
            Self::Confined(n) => format!("confined_{n}"),
            Self::Strict => "strict".into(),
            Self::AppArmor => "apparmor".into(),
            Self::StillMounts => "still_mounts".into(),
            Self::BusyMounts => "busy_mounts".into(),
            Self::OpenNginx => "nginx_open".into(),
            Self::ConfinedNginx => "nginx_confined".into(),
            Self::BareAccounts => "bare_accounts".into(),
            Self::Accounts => "dsm_accounts".into(),
        }
    }

    /// What the guest's first process is told on the kernel's command line.
    pub fn order(self) -> String {
        const PORTS: &str = "dsi_bench=dsm dsi_bench_ports=1 dsi_bench_veth=1";
        match self {
            Self::Bare => "dsi_bench=bare dsi_bench_veth=1 dsi_bench_sctp=1".into(),
            Self::Ports => format!("{PORTS} dsi_bench_sctp=1"),
            Self::Permissive => format!("{PORTS} dsi_bench_permissive=1"),
            Self::PermissiveNat => Self::Nat.order() + " dsi_bench_permissive=1",
            Self::Rules(n) => format!("dsi_bench=dsm dsi_bench_rules={n}"),
            Self::Sockets(n) => format!("dsi_bench=dsm dsi_bench_sockets={n}"),
            Self::BareSockets(n) => format!("dsi_bench=bare dsi_bench_sockets={n}"),
            Self::Memory | Self::BareMemory => format!("dsi_bench={}", self.name()),
            Self::Nat => "dsi_bench=dsm dsi_bench_ports=1 dsi_bench_path=nat".into(),
            Self::BareNat => "dsi_bench=bare dsi_bench_path=nat".into(),
            Self::WireGuard => "dsi_bench=dsm dsi_bench_ports=1 dsi_bench_path=wireguard".into(),
            Self::Encrypted => Self::WireGuard.order() + " dsi_bench_defaults=1",
            Self::BareWireGuard => "dsi_bench=bare dsi_bench_path=wireguard".into(),
            Self::Address => "dsi_bench=dsm dsi_bench_ports=1 dsi_bench_mode=host".into(),
            Self::Names(n) => format!("{} dsi_bench_names={n}", Self::Address.order()),
            Self::BareOutside => "dsi_bench=bare dsi_bench_mode=networks".into(),
            Self::Networks(n) => {
                format!(
                    "dsi_bench=dsm dsi_bench_ports=1 dsi_bench_mode=networks dsi_bench_networks={n}"
                )
            }
            Self::BarePods => "dsi_bench=bare dsi_bench_mode=pods".into(),
            Self::IdlePods => "dsi_bench=dsm dsi_bench_ports=1 dsi_bench_mode=pods".into(),
            Self::StartingPods => Self::IdlePods.order() + " dsi_bench_starts=1",
            Self::BareFiles => "dsi_bench=bare dsi_bench_mode=files".into(),
            Self::DefaultFiles => Self::Confined(10).order() + " dsi_bench_default=1",
            Self::OpenFiles => "dsi_bench=dsm dsi_bench_mode=files".into(),
            Self::Confined(n) => format!("{} dsi_bench_paths={n}", Self::OpenFiles.order()),
            Self::Strict => Self::Confined(10).order() + " dsi_bench_strict=1",
            Self::AppArmor => "dsi_bench=apparmor dsi_bench_mode=files dsi_bench_paths=10".into(),
            Self::StillMounts => Self::Confined(10).order() + " dsi_bench_mounts=5000",
            Self::BusyMounts => Self::StillMounts.order() + " dsi_bench_events=1",
            Self::OpenNginx => "dsi_bench=dsm dsi_bench_mode=nginx".into(),
            Self::ConfinedNginx => Self::OpenNginx.order() + " dsi_bench_paths=10",
            Self::BareAccounts => "dsi_bench=bare dsi_bench_mode=accounts".into(),
            Self::Accounts => "dsi_bench=dsm dsi_bench_mode=accounts".into(),
            _ => format!("dsi_bench={} dsi_bench_veth=1", self.name()),
        }
    }

    /// What else is on the kernel's command line. The kernel's own tables of sockets are as large as on a machine
    /// with memory for many, or their chains would be what grows.
    pub fn tables(self) -> &'static str {
        match self {
            Self::Rules(_) | Self::Sockets(_) | Self::BareSockets(_) => " thash_entries=131072",
            _ if Self::ALL.contains(&self) => " uhash_entries=65536",
            _ => "",
        }
    }

    /// The guest's memory in MiB: the same for all that are compared with each other.
    pub fn memory(self) -> u32 {
        let is_small = self.group().is_some() && !ACCOUNTS.configs.contains(&self);
        if is_small { 512 } else { 2048 }
    }
}

/// The configurations of a name: one, with `scale` all of [`SCALES`], with `memory` also the one without the module,
/// with `nat`, `wireguard`, `names`, `networks`, `pods`, `files`, `mounts`, `nginx` or `accounts` that group.
pub fn configs(text: &str) -> Result<Vec<Config>, Fault> {
    let scales = || SCALES.into_iter().flatten().copied();
    match text {
        "scale" => return Ok(scales().collect()),
        "memory" => return Ok(vec![Config::BareMemory, Config::Memory]),
        "nat" => return Ok(NAT.configs.to_vec()),
        "wireguard" => return Ok(WIREGUARD.configs.to_vec()),
        "names" => return Ok(NAMES.configs.to_vec()),
        "networks" => return Ok(NETWORKS.configs.to_vec()),
        "pods" => return Ok(PODS.configs.to_vec()),
        "files" => return Ok(FILES.configs.to_vec()),
        "mounts" => return Ok(MOUNTS.configs.to_vec()),
        "nginx" => return Ok(NGINX.configs.to_vec()),
        "accounts" => return Ok(ACCOUNTS.configs.to_vec()),
        _ => {}
    }
    let grouped = || GROUPS.into_iter().flat_map(|g| g.configs).copied();
    let all = || Config::ALL.into_iter().chain(grouped()).chain(scales());
    let one = all().find(|config| config.name() == text);
    one.map(|config| vec![config]).ok_or_else(|| {
        let names: Vec<_> = all().map(Config::name).collect();
        let names = names.join(", ");
        Fault::Usage(format!(
            "configuration '{text}' is none of {names}, nat, wireguard, names, networks, pods, files, mounts, nginx, accounts, scale, memory"
        ))
    })
}

/// What memory grew by when there was more of one kind.
#[derive(Debug, Default)]
pub struct Growth {
    /// How many more.
    pub count: u32,
    /// Bytes by the place that they are in: a cache of the slab allocator, or one of its kind in parentheses.
    pub bytes: BTreeMap<String, i64>,
}

/// Instructions of one operation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cost {
    /// Median of the batches.
    pub median: f64,
    /// Cheapest batch.
    pub lowest: f64,
    /// Dearest batch.
    pub highest: f64,
    /// How often the operation was done between the profiler's marks.
    pub times: f64,
}

/// The complete answer of one guest.
#[derive(Debug)]
pub struct Outcome {
    /// What the guest ran.
    pub config: Config,
    /// Cost by the operation's name.
    pub costs: BTreeMap<String, Cost>,
    /// The names of [`Self::costs`] in the order of measurement, which is that of a profile's windows.
    pub order: Vec<String>,
    /// Growth of memory by kind.
    pub growths: BTreeMap<String, Growth>,
    /// What the guest says of its own set-up: module parameters, counters that moved.
    pub facts: BTreeMap<String, String>,
    /// The guest's kernel symbols by address; only a guest that is profiled tells them.
    pub symbols: BTreeMap<u64, String>,
    /// The workloads that ran on several CPUs, in their order, each with its number of operations.
    pub windows: Vec<(String, u32)>,
}

/// Operations in the order of the table, and what each is.
pub const OPERATIONS: [(&str, &str); 8] = [
    ("udp_conn", "UDP there and back, connected, 64 bytes"),
    ("udp_unconn", "UDP there and back, unconnected, 64 bytes"),
    ("udp_fan_in", "UDP there and back, 16 clients in turn"),
    ("tcp_pp", "TCP there and back, 64 bytes"),
    ("tcp_crc", "TCP socket, connect, accept, close"),
    ("tcp_bulk_kib", "TCP bulk, a KiB"),
    ("execve", "execve"),
    ("fork_exit", "fork and exit"),
];

/// Operations between two name spaces, which are measured in [`Config::ALL`].
pub const VETH_OPERATIONS: [(&str, &str); 8] = [
    ("udp_outside", "UDP round trip with a peer outside"),
    ("veth_udp_conn", "veth: UDP there and back, connected"),
    ("veth_udp_unconn", "veth: UDP there and back, unconnected"),
    ("veth_udp_fan_in", "veth: UDP there and back, 16 clients"),
    ("veth_tcp_pp", "veth: TCP there and back"),
    ("veth_tcp_crc", "veth: TCP socket, connect, accept, close"),
    ("veth_tcp_bulk_kib", "veth: TCP bulk, a KiB, uncut (TSO)"),
    (
        "veth_tcp_gro_kib",
        "veth: TCP bulk, a KiB, cut and merged (GRO)",
    ),
];

/// Further shapes on loopback, which are measured in [`Config::ALL`].
pub const SHAPES: [(&str, &str); 17] = [
    ("socket_close", "TCP socket, close"),
    ("udp_400", "UDP round trip, 400 bytes"),
    ("udp_1200", "UDP round trip, 1,200 bytes"),
    ("udp_mmsg", "sendmmsg and recvmmsg, a datagram"),
    ("udp_segment", "UDP_SEGMENT, a datagram of 1,200 bytes"),
    ("udp_stub", "UDP socket, connect, round trip, close"),
    ("udp_4k_peers", "UDP round trip, 4,096 clients in turn"),
    ("udp_100k_peers", "UDP round trip, 100,000 clients in turn"),
    ("udp6_conn", "IPv6: UDP round trip, 64 bytes"),
    ("udp6_1200", "IPv6: UDP round trip, 1,200 bytes"),
    ("tcp6_pp", "IPv6: TCP round trip"),
    ("tcp6_crc", "IPv6: TCP socket, connect, accept, close"),
    ("unix_pp", "AF_UNIX round trip"),
    ("zones_udp", "two zones: UDP round trip"),
    ("zones_tcp_pp", "two zones: TCP round trip"),
    ("zones_tcp_crr", "two zones: TCP connect, round trip, close"),
    ("zones_unix", "two zones: AF_UNIX round trip"),
];

/// Operations over SCTP on loopback, which are measured in [`Config::WITH_SCTP`].
pub const SCTP: [(&str, &str); 6] = [
    ("sctp_pp", "SCTP round trip, 64 bytes"),
    ("sctp_1200", "SCTP round trip, 1,200 bytes"),
    ("sctp6_pp", "IPv6: SCTP round trip, 64 bytes"),
    ("sctp_crc", "SCTP socket, connect, accept, close"),
    ("zones_sctp_pp", "two zones: SCTP round trip"),
    (
        "zones_sctp_crr",
        "two zones: SCTP connect, round trip, close",
    ),
];

/// Those on loopback, then those over veth.
pub fn operations() -> impl Iterator<Item = (&'static str, &'static str)> {
    OPERATIONS.into_iter().chain(SHAPES).chain(VETH_OPERATIONS)
}

/// Operations that are measured beside many sockets only: the sockets in use are older than those.
pub const OLD_OPERATIONS: [(&str, &str); 2] = [
    ("udp_old", "UDP there and back, sockets older"),
    ("tcp_old", "TCP there and back, sockets older"),
];

/// Why there is no table.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// The command line is wrong.
    #[error("{0}")]
    Usage(String),
    /// A file of the host cannot be read or written.
    #[error("{path}: {source}", path = path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// QEMU did not start or did not end by itself.
    #[error("{config}: QEMU: {what}; the guest's console is in {console}", config = config.name(), console = console.display())]
    Qemu {
        /// What the guest was to run.
        config: Config,
        /// What happened.
        what: String,
        /// Where the guest's console went.
        console: PathBuf,
    },
    /// The guest itself reported a fault, or its answer is not what was asked for.
    #[error("{config}: {what}; the guest's console is in {console}", config = config.name(), console = console.display())]
    Guest {
        /// What the guest was to run.
        config: Config,
        /// What is wrong.
        what: String,
        /// Where the guest's console went.
        console: PathBuf,
    },
}

impl Outcome {
    /// Reads a guest's answer, whatever it has measured. `Err` names the first thing that is wrong with it.
    pub fn read(config: Config, answer: &str) -> Result<Self, String> {
        let mut outcome = Self {
            config,
            costs: BTreeMap::new(),
            order: Vec::new(),
            growths: BTreeMap::new(),
            facts: BTreeMap::new(),
            symbols: BTreeMap::new(),
            windows: Vec::new(),
        };
        let mut done = false;
        for line in answer
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
        {
            let (kind, rest) = line.split_once(' ').unwrap_or((line, ""));
            match kind {
                "op" => {
                    let (name, cost) = cost(rest).ok_or_else(|| format!("cannot read '{line}'"))?;
                    outcome.order.push(name.clone());
                    outcome.costs.insert(name, cost);
                }
                "mem" => {
                    let (kind, count, place, bytes) =
                        growth(rest).ok_or_else(|| format!("cannot read '{line}'"))?;
                    let growth = outcome.growths.entry(kind).or_default();
                    growth.count = count;
                    growth.bytes.insert(place, bytes);
                }
                "fact" => {
                    let (name, value) = rest.split_once(' ').unwrap_or((rest, ""));
                    outcome.facts.insert(name.into(), value.into());
                }
                "symbol" => {
                    let (address, name) =
                        symbol(rest).ok_or_else(|| format!("cannot read '{line}'"))?;
                    outcome.symbols.insert(address, name);
                }
                "window" => {
                    let window = window(rest).ok_or_else(|| format!("cannot read '{line}'"))?;
                    outcome.windows.push(window);
                }
                "done" => done = true,
                "fault" => return Err(rest.into()),
                _ => return Err(format!("cannot read '{line}'")),
            }
        }
        if !done {
            return Err("the guest ended before its work was done".into());
        }
        Ok(outcome)
    }

    /// As [`Self::read`], and checks that the answer has all of the configuration's figures.
    /// Unless `only` is empty, the guest measured no other operations than those.
    pub fn parse(config: Config, only: &[String], answer: &str) -> Result<Self, String> {
        let outcome = Self::read(config, answer)?;
        let kinds = match config {
            Config::Memory => &MEMORY[..],
            Config::BareMemory => &MEMORY[..3],
            _ => &[],
        };
        for (kind, _) in kinds {
            if !outcome.growths.contains_key(*kind) {
                return Err(format!("the guest measured no memory of the kind {kind}"));
            }
        }
        outcome.with_costs_of(config.operations(), only)
    }

    /// Checks that there is a figure for each of `names` that `only` selects.
    pub fn with_costs_of(
        self,
        names: impl IntoIterator<Item = &'static str>,
        only: &[String],
    ) -> Result<Self, String> {
        let is_selected = |name: &&str| only.is_empty() || only.iter().any(|it| it == name);
        let mut expected = names.into_iter().filter(is_selected);
        match expected.find(|name| !self.costs.contains_key(*name)) {
            Some(name) => Err(format!("the guest measured no {name}")),
            None => Ok(self),
        }
    }
}

/// By how much a permissive configuration's ratio exceeds the enforcing one's, if the run has measured both ratios.
pub fn above_enforcing(
    outcomes: &[Outcome],
    outcome: &Outcome,
    ratio: impl Fn(&Outcome) -> Option<f64>,
) -> Option<f64> {
    let enforcing = outcome.config.enforcing()?;
    let enforcing = outcomes.iter().find(|o| o.config == enforcing)?;
    Some(ratio(outcome)? - ratio(enforcing)?)
}

fn growth(text: &str) -> Option<(String, u32, String, i64)> {
    let mut words = text.split_whitespace();
    let mut word = || words.next().map(str::to_owned);
    let (kind, count, place, bytes) = (word()?, word()?, word()?, word()?);
    let count = count.parse().ok().filter(|count| *count > 0)?;
    Some((kind, count, place, bytes.parse().ok()?))
}

fn window(text: &str) -> Option<(String, u32)> {
    let (name, operations) = text.split_once(' ')?;
    Some((name.to_owned(), operations.parse().ok().filter(|n| *n > 0)?))
}

fn symbol(text: &str) -> Option<(u64, String)> {
    let (address, name) = text.split_once(' ')?;
    Some((u64::from_str_radix(address, 16).ok()?, name.to_owned()))
}

fn cost(text: &str) -> Option<(String, Cost)> {
    let mut words = text.split_whitespace();
    let name = words.next()?.to_owned();
    let mut number = || words.next()?.parse::<f64>().ok().filter(|n| *n > 0.0);
    let cost = Cost {
        median: number()?,
        lowest: number()?,
        highest: number()?,
        times: number()?,
    };
    words.next().is_none().then_some((name, cost))
}

#[cfg(test)]
mod tests {
    use super::{Config, Outcome, SCTP, operations};

    fn complete() -> String {
        operations()
            .chain(SCTP)
            .map(|(name, _)| format!("op {name} 10.5 10.0 11.0 7\n"))
            .chain(["fact rules 7\n".into(), "done\n".into()])
            .collect()
    }

    #[test]
    fn a_complete_answer_is_taken() {
        let outcome = Outcome::parse(Config::Bare, &[], &complete()).unwrap();
        assert_eq!(outcome.costs.len(), operations().count() + SCTP.len());
        assert_eq!(outcome.facts["rules"], "7");
    }

    #[test]
    fn an_answer_that_breaks_off_is_refused() {
        let answer = complete().replace("done\n", "");
        assert!(
            Outcome::parse(Config::Bare, &[], &answer)
                .unwrap_err()
                .contains("ended before")
        );
    }

    #[test]
    fn an_answer_without_one_of_the_operations_is_refused() {
        let answer = complete().replace("op execve 10.5 10.0 11.0 7\n", "");
        assert!(
            Outcome::parse(Config::Bare, &[], &answer)
                .unwrap_err()
                .contains("execve")
        );
    }

    #[test]
    fn only_the_selected_operations_are_required() {
        let parse = |only: [&str; 2]| {
            Outcome::parse(
                Config::Bare,
                &only.map(String::from),
                "op tcp_pp 1 1 1 1\ndone\n",
            )
        };
        assert!(parse(["tcp_pp", "masq_tcp_pp"]).is_ok());
        assert!(parse(["tcp_pp", "execve"]).unwrap_err().contains("execve"));
    }

    #[test]
    fn a_fault_of_the_guest_is_refused_whatever_follows() {
        let answer = format!("fault nothing was verified\n{}", complete());
        assert_eq!(
            Outcome::parse(Config::Dsm, &[], &answer).unwrap_err(),
            "nothing was verified"
        );
    }

    #[test]
    fn a_cost_of_nothing_is_refused() {
        let answer = complete().replace("op execve 10.5", "op execve 0.0");
        assert!(Outcome::parse(Config::Bare, &[], &answer).is_err());
    }
}
