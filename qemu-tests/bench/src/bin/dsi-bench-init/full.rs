//! The configuration `dsm`: all of DSI in force on this one node, as an administrator would have it, and the
//! proof that it was in force while the workload ran.

use std::fs::{self, File};
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Instant;

use dsi_bundle::signature::{self, Signer};
use dsi_netlink::{Mode, Netlink, Status, TxKey};
use rustix::fs::{XattrFlags, setxattr};

use crate::counters::{REFUSAL, Risen, WOULD_REFUSE};
use crate::twin::{Companion, Failure, PERMITTED, expect, reach};
use crate::{path, policy};

/// ScID of the workload, of its ports and of its binary.
pub const OURS: &str = "10";
/// ScID of a zone that may use its own sockets and reach nobody else's.
pub const THEIRS: &str = "20";
/// ScID of the servers that the workload reaches in another process.
pub const SERVERS: &str = "30";
/// The workload under the label of that zone.
pub const SERVER: &str = "/server";
/// The ScID in question on a program's file.
const LABEL: &str = "security.dsi";
/// The workload under the label of the other zone.
const STRANGER: &str = "/stranger";
/// Port at which the proof takes place; the policy names it.
pub const PORT: &str = "4010";

pub const SNID: u32 = 1;
pub const CLUSTER: [u8; 16] = *b"dsi-bench-kernel";
const EPOCH: u32 = 1;
const SECRET: [u8; 16] = *b"of this run only";

/// Datagrams that the workload sends at the least: three operations, 22 batches of 1000, 2 packets each.
const PACKETS: u64 = 3 * 22 * 1000 * 2;
/// Segments of data that it sends at the least, there and back: 22 batches of 1000, 2 segments each.
const SEGMENTS: u64 = 22 * 1000 * 2;
/// Flows that it opens at the least: 22 batches of 100 TCP connections, each seen at both ends. A flow's first
/// packet is verified; the following ones are compared with it.
const FLOWS: u64 = 22 * 100 * 2;

/// The module with everything in force.
pub struct Full {
    netlink: Netlink,
    signer: Signer,
    before: Status,
}

impl Full {
    /// Brings a loaded module into force: labels on programs, identity, key, and a signed policy.
    /// With `rules`, that many of them are of all kinds and not the workload's.
    pub fn establish(answer: &mut File, rules: Option<u32>) -> Result<Self, Failure> {
        fs::copy("/workload", STRANGER)?;
        label("/workload", OURS)?;
        label(STRANGER, THEIRS)?;
        label(SERVER, SERVERS)?;

        let signer = signature::generate_signer("dsi-bench")?;
        let mut netlink = Netlink::open()?;
        netlink.config_set(Some(SNID), Some(&CLUSTER), Some(signer.certificate_der()))?;
        netlink.node_set(SNID, Some(&crate::veth::ADDRESSES), None)?;
        netlink.key_set(EPOCH, Some(&SECRET), true)?;
        let before = netlink.status()?;
        let mut full = Self {
            netlink,
            signer,
            before,
        };
        let bytes = full.time_install(answer, rules)?;
        full.before = full.netlink.status()?;
        let before = &full.before;
        let (mode, word) = match policy::is_permissive() {
            true => (Mode::Permissive, "permissive"),
            false => (Mode::Enforcing, "enforcing"),
        };
        expect(before.mode == mode, || {
            format!("the module is {:?}", before.mode)
        })?;
        expect(before.snid == SNID && before.key_epoch == EPOCH, || {
            "identity or key is missing".into()
        })?;
        writeln!(
            answer,
            "fact policy {word}, {} rules of others, image of {bytes} bytes",
            rules.unwrap_or(policy::BYSTANDERS),
        )?;
        Ok(full)
    }

    /// Installs the policy with so many rules of others, and tells what that takes: all, and what a policy takes that nobody
    /// has signed, which is as good as copying it. The bytes of its image.
    fn time_install(&mut self, answer: &mut File, rules: Option<u32>) -> Result<usize, Failure> {
        let image = policy::image(rules, 1)?;
        let signature = signature::sign_detached(&self.signer, &image)?;
        let mut time = |signature: &[u8]| {
            let begin = Instant::now();
            let installed = self.netlink.policy_install(&image, signature);
            // The guest's clock counts instructions.
            (installed, begin.elapsed().as_nanos())
        };
        let (refused, copied) = time(b"none");
        expect(refused.is_err(), || {
            "a policy without signature is in force".into()
        })?;
        let (installed, all) = time(&signature);
        installed?;
        writeln!(
            answer,
            "fact install {all} instructions, {copied} to copy it and refuse it"
        )?;
        Ok(image.len())
    }

    /// Signs and installs the policy with so many rules of others. The bytes of its image.
    pub fn install(&mut self, rules: Option<u32>, version: u64) -> Result<usize, Failure> {
        let image = policy::image(rules, version)?;
        let signature = signature::sign_detached(&self.signer, &image)?;
        self.netlink.policy_install(&image, &signature)?;
        Ok(image.len())
    }

    /// Gives this node further addresses.
    pub fn add_addresses(&mut self, addresses: &[IpAddr]) -> Result<(), Failure> {
        let all = [&crate::veth::ADDRESSES, addresses].concat();
        self.netlink.node_set(SNID, Some(&all), None)?;
        Ok(())
    }

    /// Declares a network private to this node, as the manager does for containers.
    pub fn set_private(&mut self, network: &str) -> Result<(), Failure> {
        Ok(self.netlink.private_networks_set(&[network.parse()?])?)
    }

    /// How many the module knows of a kind of what has state in it.
    pub fn known(&mut self, kind: &str) -> Result<u64, Failure> {
        let status = self.netlink.status()?;
        Ok(if kind == "process" {
            status.tasks
        } else {
            status.sockets
        })
    }

    /// Adds so many nodes to the map, each with an address and a key.
    pub fn add_nodes(&mut self, nodes: u32) -> Result<(), Failure> {
        let before = self.netlink.status()?.nodes;
        for index in 1..=nodes {
            let address = IpAddr::from(Ipv4Addr::from_bits(0x0A00_0000 + index));
            let key = TxKey {
                epoch: EPOCH,
                key: &SECRET,
            };
            self.netlink
                .node_set(SNID + index, Some(&[address]), Some(key))?;
        }
        let more = self.netlink.status()?.nodes - before;
        expect(more == nodes, || {
            format!("of {nodes} nodes the module knows {more}")
        })
    }

    /// Whether each datagram and each handshake of the workload was labelled and verified, the flows bound by
    /// it, their data bare on both sides, and nothing refused; and whether, as things
    /// stand, a packet of the other zone is refused where one of the workload's own is delivered.
    pub fn prove(&mut self, answer: &mut File, path: Option<path::Path>) -> Result<(), Failure> {
        let (datagrams, segments) = match path {
            None => (PACKETS, SEGMENTS),
            Some(_) => (path::PACKETS, path::PACKETS),
        };
        // A service's replies, and the container's datagrams both ways.
        let resealed = (path == Some(path::Path::Nat)).then_some(("resealed", datagrams / 2 * 3));
        let expected = [
            ("out-labelled", datagrams + FLOWS / 2 * 3),
            ("in-labelled", FLOWS),
            ("flow-bound", FLOWS),
            ("out-bare", segments),
            ("in-bare", segments),
        ];
        let mut expected: Vec<_> = expected.into_iter().chain(resealed).collect();
        // These minimums are those of all operations together.
        if crate::is_set("dsi_bench_only") {
            expected.iter_mut().for_each(|(_, least)| *least = 0);
        }
        self.prove_traffic(answer, "", &expected)?;
        self.prove_by_twin(answer)
    }

    /// Makes [`Self::prove_traffic`] count from now on, and not from the installation of the policy.
    pub fn reset_baseline(&mut self) -> Result<(), Failure> {
        self.before = self.netlink.status()?;
        Ok(())
    }

    /// Checks that each of these counters has risen by at least its number, and that nothing was refused or left without
    /// a label. Reports the counters with `prefix` before their names.
    ///
    /// Under the permissive policy, it checks for would-denies instead of any label.
    pub fn prove_traffic(
        &mut self,
        answer: &mut File,
        prefix: &str,
        expected: &[(&str, u64)],
    ) -> Result<(), Failure> {
        let risen = self.risen()?;
        for &(name, least) in expected {
            writeln!(answer, "fact {prefix}{name} {}", risen.of(name)?)?;
            if !policy::is_permissive() {
                risen.expect_at_least(name, least)?;
            }
        }
        if !policy::is_permissive() {
            risen.expect_none(&["in-unlabelled", "out-no-key", "out-no-room"])?;
        }
        risen.expect_none(&["socket-lost"])?;
        // The row with a peer outside has a proof of its own.
        let has_flows = |name: &str| {
            !["exec", "fork", "socket", "unix", "outside"]
                .iter()
                .any(|it| name.contains(it))
        };
        risen.prove_verdicts(answer, prefix, crate::selects(has_flows))
    }

    /// Checks that the traffic of this operation had no labels and was not refused, and resets the baseline.
    pub fn prove_unlabelled(&mut self, answer: &mut File, name: &str) -> Result<(), Failure> {
        let risen = self.risen()?;
        let unlabelled = risen.of("in-unlabelled")?;
        // The module need not count a would-deny as a received packet.
        risen.expect_at_least("in-unlabelled", u64::from(!policy::is_permissive()))?;
        risen.expect_none(&["out-labelled", "in-labelled", "unmapped"])?;
        writeln!(
            answer,
            "fact {name}.labels none sent or received, in-unlabelled {unlabelled}"
        )?;
        risen.prove_verdicts(answer, &format!("{name}."), true)?;
        self.reset_baseline()
    }

    /// How much the counters have risen since the baseline.
    pub fn risen(&mut self) -> Result<Risen, Failure> {
        Ok(Risen::between(&self.before, &self.netlink.status()?))
    }

    /// Whether a packet of the other zone is refused where one of the workload's own is delivered.
    pub fn prove_by_twin(&mut self, answer: &mut File) -> Result<(), Failure> {
        let mut echo = Companion::start("echo", PORT)?;
        expect(reach("/workload", PORT, &PERMITTED)?, || {
            "a datagram of the workload's own zone was not answered".into()
        })?;
        let verdict = self.prove_refusal(|| reach(STRANGER, PORT, &PERMITTED))?;
        echo.stop()?;
        writeln!(answer, "fact twin own zone answered, other zone {verdict}")?;
        Ok(())
    }

    /// Checks that a client of the other zone gets no answer, and that the module counts a refusal meanwhile. Under the
    /// permissive policy, it must get an answer and be counted as a would-deny. Returns which it was.
    pub fn prove_refusal(
        &mut self,
        is_answered: impl FnOnce() -> Result<bool, Failure>,
    ) -> Result<&'static str, Failure> {
        let (counter, verdict) = match policy::is_permissive() {
            true => (WOULD_REFUSE, "answered as a would-deny"),
            false => (REFUSAL, "refused"),
        };
        self.reset_baseline()?;
        expect(is_answered()? == policy::is_permissive(), || {
            format!("a client of another zone was not {verdict}")
        })?;
        self.risen()?.expect_at_least(counter, 1)?;
        Ok(verdict)
    }
}

/// Puts a program into a zone.
pub fn label(program: impl AsRef<Path>, scid: &str) -> Result<(), Failure> {
    Ok(setxattr(
        program.as_ref(),
        LABEL,
        scid.as_bytes(),
        XattrFlags::empty(),
    )?)
}
