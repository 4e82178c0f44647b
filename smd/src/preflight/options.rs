//! Checks the kernel options that the module and optional features need.

use dsi_node::preflight::{Host, Report};

use super::config::KernelConfig;
use super::module::Module;

/// The kernel options without which the module does not build or load.
const TO_LOAD: [(&str, &str); 13] = [
    ("MODULES", "loading the module"),
    ("SECURITY", "the LSM hooks"),
    ("SECURITY_NETWORK", "the socket hooks"),
    ("IO_URING", "the hook uring_override_creds"),
    ("BPF_SYSCALL", "the hook bpf"),
    ("PERF_EVENTS", "the hook perf_event_open"),
    ("KPROBES", "finding the LSM hook table"),
    ("KALLSYMS_ALL", "finding the LSM hook table"),
    ("INET", "labelling packets"),
    ("NETFILTER", "labelling packets"),
    ("CGROUPS", "selecting workloads"),
    ("TRACEPOINTS", "recording dropped packets"),
    ("SYSTEM_DATA_VERIFICATION", "PKCS #7 signatures"),
];

/// The kernel options without which the module loads, but accepts no policy.
const TO_VERIFY: [(&str, &str); 2] = [
    ("CRYPTO_ECDSA", "verifying policies"),
    ("CRYPTO_SHA256", "verifying policies"),
];

/// The kernel options that provide the thunks that the Rust object in `dsi-dkms` calls on x86_64.
const FOR_DKMS: [&str; 2] = ["MITIGATION_RETPOLINE", "MITIGATION_RETHUNK"];

/// The kernel option that rules out `dsi-dkms`, whose Rust object has no CFI type hashes. Linux 6.18 renamed the
/// option.
const AGAINST_DKMS: [&str; 2] = ["CFI", "CFI_CLANG"];

const OPTIONAL: [(&str, &str); 4] = [
    ("IMA", "signed and pinned programs"),
    ("NF_TABLES_INET", "the perimeter"),
    ("SOCK_CGROUP_DATA", "the zones of socket-activated services"),
    ("MODULE_UNLOAD", "upgrading the module without a reboot"),
];

pub(super) fn check(host: &Host<'_>, config: &KernelConfig, module: &Module, report: &mut Report) {
    let to_load = TO_LOAD.iter().filter(|_| !module.is_loaded());
    let is_missing = |(option, _): &&(&str, &str)| !config.has(option);
    let message = |option, purpose| {
        format!("the kernel lacks CONFIG_{option}, which DSI needs for {purpose}")
    };
    for (option, purpose) in to_load.chain(&TO_VERIFY).filter(is_missing) {
        let fix = format!("boot a kernel with CONFIG_{option}");
        report.obstacle("kernel-option", message(option, purpose), fix);
    }
    if matches!(module, Module::Missing) {
        check_dkms(config, report);
    }
    for (option, purpose) in OPTIONAL.iter().filter(is_missing) {
        let fix = format!("if you need that, boot a kernel with CONFIG_{option}");
        report.warning("optional-feature", message(option, purpose), fix);
    }
    if config.has("IMA") {
        check_ima_hash(host, config, report);
    }
}

fn check_dkms(config: &KernelConfig, report: &mut Report) {
    let missing = FOR_DKMS
        .iter()
        .filter(|it| !config.has(it) && !config.has("ARM64"));
    let present = AGAINST_DKMS.iter().filter(|it| config.has(it));
    let missing = missing.map(|option| (option, "without", "with"));
    let present = present.map(|option| (option, "with", "without"));
    for (option, found, needed) in missing.chain(present) {
        report.obstacle(
            "dkms-option",
            format!("dsi-dkms does not support a kernel {found} CONFIG_{option}"),
            format!(
                "boot a kernel {needed} it, or run `make module` against a kernel with CONFIG_RUST"
            ),
        );
    }
}

fn check_ima_hash(host: &Host<'_>, config: &KernelConfig, report: &mut Report) {
    let command_line = host.read("proc/cmdline").unwrap_or_default();
    // The kernel uses the first `ima_hash=` on its command line.
    let chosen = command_line
        .split_whitespace()
        .find_map(|it| it.strip_prefix("ima_hash="));
    if let Some(hash) = chosen.or(config.value("IMA_DEFAULT_HASH"))
        && hash != "sha256"
    {
        report.warning(
            "ima-hash",
            format!("IMA uses {hash}, but signed and pinned programs need SHA-256"),
            "if you need them, boot with ima_hash=sha256",
        );
    }
}
