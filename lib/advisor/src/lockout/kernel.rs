// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the rules with `kernel` that take from `default` what a machine needs to start or to stay on its network.

use dsi_engine::{Interface, Mode, ScId, SystemPermission};
use dsp_schema::policy::{Body, KernelRight};

use crate::policy::NamedPolicy;

/// What a rule would break.
#[derive(Debug)]
pub struct Breakage {
    /// Whether the machine may become unreachable, at the latest when it restarts.
    pub locks_out: bool,
    /// The item, the rule and the consequence.
    pub what: String,
}

/// Whether a machine can become unreachable without this, and what needs it.
fn needed_for(right: KernelRight) -> Option<(bool, &'static str)> {
    use {Interface::*, SystemPermission::*};
    Some(match right {
        KernelRight::Interface(NetlinkRoute | NetlinkGeneric) | KernelRight::System(NetAdmin) => {
            (true, "configuring the network")
        }
        KernelRight::Interface(NetlinkUevent) => (true, "finding disks and network cards"),
        KernelRight::Interface(Packet) => (true, "getting an address by DHCP"),
        KernelRight::Interface(Autoload) | KernelRight::System(LoadModule) => (
            true,
            "loading the modules of file systems and network devices",
        ),
        KernelRight::System(SysAdmin) => (true, "mounting file systems and starting services"),
        KernelRight::Interface(NetlinkNetfilter) => {
            (false, "firewalls, container networks and DSI's perimeter")
        }
        KernelRight::Interface(IpOther) => (false, "IPv6 router advertisements and iptables"),
        KernelRight::Interface(Keyrings) => (false, "encrypted disks and Kerberos"),
        _ => return None,
    })
}

/// What the enforced rules of a policy would break.
pub fn breakages(asked: &NamedPolicy) -> Vec<Breakage> {
    let model = asked.policy.model();
    let is_enforcing = model.mode == Mode::Enforcing;
    let mut found = Vec::new();
    for rule in model.rules.iter().filter(|it| !it.condition.staged) {
        let Body::Kernel(kernel) = &rule.body else {
            continue;
        };
        if kernel.allow || !kernel.zones.contains(ScId::DEFAULT) {
            continue;
        }
        found.extend(kernel.rights.iter().filter_map(|right| {
            let (locks_out, purpose) = needed_for(*right)?;
            let rule = asked.policy.rule_in_words(rule.id, &asked.name);
            Some(Breakage {
                locks_out: locks_out && is_enforcing,
                what: format!(
                    "{rule} closes {} to default, which needs it for {purpose}",
                    right.name()
                ),
            })
        }));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn locks_out(mode: &str, attributes: &str) -> Vec<bool> {
        let text = format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="{mode}"><zone name="a" ScID="10"/><deny {attributes}/></DSP>"#
        );
        let model = dsp_schema::Policy::parse("new.xml", text.as_bytes()).unwrap();
        let found = breakages(&NamedPolicy::of("new.xml", Vec::new(), model).unwrap());
        found.iter().map(|it| it.locks_out).collect()
    }

    #[test]
    fn only_enforced_denies_of_what_default_needs_lock_out() {
        let all = r#"from="*" kernel="netlink_route netlink_netfilter af_alg""#;
        assert_eq!(locks_out("enforcing", all), [true, false]);
        assert_eq!(locks_out("permissive", all), [false, false]);
        for harmless in [
            r#"from="a" kernel="netlink_route""#,
            r#"from="*" kernel="netlink_route" stage="audit""#,
            r#"from="*" kernel="af_alg io_uring user_namespaces""#,
        ] {
            assert_eq!(locks_out("enforcing", harmless), [false; 0], "{harmless}");
        }
    }
}
