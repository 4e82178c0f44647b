//! Converts a kernel event to the audit message that servers receive.

use dsi_api::v1::AuditEvent;
use dsi_netlink::Event;

/// Converts a denial to the audit event that servers receive. Its ID is the one that the kernel log shows.
pub(crate) fn message(event: &Event, snid: u32) -> AuditEvent {
    // The kernel log shows only the low 32 bits of the instance.
    let module_load = event.instance as u32;
    AuditEvent {
        source_process: None,
        target_process: None,
        id: format!("{snid}-{module_load:08x}-{}", event.id),
        node_snid: snid,
        node_name: String::new(),
        time_unix_ns: i64::try_from(event.time_ns).unwrap_or(i64::MAX),
        enforced: event.enforced,
        reason: event.reason.to_string(),
        class: event.class.to_string(),
        permission: event.permission.clone(),
        sscid: event.sscid,
        ssnid: event.ssnid,
        tscid: event.tscid,
        tsnid: event.tsnid,
        protocol: match event.protocol {
            0 => String::new(),
            1 => "icmp".to_owned(),
            6 => "tcp".to_owned(),
            17 => "udp".to_owned(),
            132 => "sctp".to_owned(),
            other => other.to_string(),
        },
        source_address: event
            .source
            .map(|address| address.to_string())
            .unwrap_or_default(),
        source_port: event.source_port.into(),
        target_address: event
            .target
            .map(|address| address.to_string())
            .unwrap_or_default(),
        target_port: event.target_port.into(),
        pid: event.pid,
        comm: event.comm.clone(),
        rule: event.rule,
        policy_version: event.policy_version,
        suppressed: event.suppressed,
        hook: event.hook.clone(),
        phase: event.phase.map_or("", |phase| phase.name()).to_owned(),
        path: event.path.clone(),
    }
}

#[cfg(test)]
mod tests {
    use dsi_netlink::Reason;

    use super::*;
    use dsi_netlink::Class;

    #[test]
    fn id_matches_the_kernel_log_and_differs_between_module_loads() {
        let mut event = Event {
            id: 5,
            time_ns: 1,
            enforced: true,
            reason: Reason::NoPermission,
            class: Class::Network,
            permission: "send".to_owned(),
            sscid: 10,
            ssnid: 1,
            tscid: 20,
            tsnid: 2,
            protocol: 17,
            source: None,
            target: None,
            source_port: 0,
            target_port: 0,
            pid: 0,
            comm: String::new(),
            rule: 0,
            policy_version: 3,
            suppressed: 0,
            hook: String::new(),
            instance: 0x1234_5678_0bad_cafe,
            phase: None,
            path: String::new(),
        };
        assert_eq!(message(&event, 2).id, "2-0badcafe-5");
        event.instance += 1;
        assert_eq!(message(&event, 2).id, "2-0badcaff-5");
        for (number, released) in [(47, "47"), (112, "112"), (132, "sctp")] {
            event.protocol = number;
            assert_eq!(message(&event, 2).protocol, released);
        }
    }
}
