//! Checks that the tunnel can work, which a policy needs unless it says `encryption="optional"`.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use dsi_node::preflight::{Host, Report};

use super::config::KernelConfig;
use crate::network::mesh::vrf;

const MODPROBE_DIRECTORIES: [&str; 3] = ["etc/modprobe.d", "run/modprobe.d", "lib/modprobe.d"];

pub(super) fn check(
    host: &Host<'_>,
    release: &str,
    config: Option<&KernelConfig>,
    report: &mut Report,
) {
    let mut warn = |problem: String, fix: String| {
        report.warning(
            "optional-feature",
            format!("{problem}; policies require the tunnel by default"),
            format!("{fix}, or set encryption=\"optional\" in the policy"),
        );
    };
    if let Some((problem, fix)) = missing_wireguard(host, release, config) {
        warn(problem, fix);
    }
    let devices = entries(host, "sys/class/net");
    for name in BTreeSet::from_iter(devices.filter_map(|device| vrf::of_device(&device))) {
        warn(
            format!("traffic in the VRF {name} bypasses the tunnel"),
            "keep the traffic between nodes out of that VRF".to_owned(),
        );
    }
}

/// Why the kernel cannot create a WireGuard device, and the fix.
fn missing_wireguard(
    host: &Host<'_>,
    release: &str,
    config: Option<&KernelConfig>,
) -> Option<(String, String)> {
    let found = |problem: &str, fix: &str| Some((problem.to_owned(), fix.to_owned()));
    let is_set = |path| host.read(path).is_ok_and(|value| value == "1");
    if is_set("proc/sys/crypto/fips_enabled") {
        return found("FIPS mode does not allow WireGuard", "turn FIPS mode off");
    }
    if host.has("sys/module/wireguard") {
        return None;
    }
    match config?.value("WIREGUARD") {
        Some("y") => return None,
        Some("m") => {}
        _ => {
            return found(
                "the kernel lacks CONFIG_WIREGUARD",
                "boot a kernel with CONFIG_WIREGUARD",
            );
        }
    }
    let index = host.read(&format!("lib/modules/{release}/modules.dep"));
    if index.is_ok_and(|index| !index.contains("/wireguard.ko")) {
        return found(
            &format!("the module wireguard is not installed for Linux {release}"),
            "install the package with this kernel's modules",
        );
    }
    if is_set("proc/sys/kernel/modules_disabled") {
        return found(
            "kernel.modules_disabled keeps the module wireguard from loading",
            "list wireguard in /etc/modules-load.d and reboot",
        );
    }
    MODPROBE_DIRECTORIES.into_iter().find_map(|directory| {
        let mut files = entries(host, directory)
            .filter(|file| file.extension().is_some_and(|end| end == "conf"));
        let file = files.find(|file| {
            fs::read_to_string(file).is_ok_and(|text| text.lines().any(disables_wireguard))
        })?;
        found(
            &format!(
                "/{directory}/{} disables the module wireguard",
                file.file_name()?.display()
            ),
            "remove that line",
        )
    })
}

/// Whether a line of modprobe's configuration keeps the kernel from loading the module by itself.
fn disables_wireguard(line: &str) -> bool {
    match Vec::from_iter(line.split_whitespace())[..] {
        ["blacklist", "wireguard"] => true,
        ["install", "wireguard", command] => {
            command.ends_with("true") || command.ends_with("false")
        }
        _ => false,
    }
}

fn entries(host: &Host<'_>, directory: &str) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(host.path(directory)).into_iter().flatten();
    entries.flatten().map(|entry| entry.path())
}
