// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which zones may ask for their identity, and the version of a boot policy.

use dsi_engine::identity::WORKLOAD_SOCKET;
use dsi_engine::image::header;
use dsi_engine::{Image, ProcessPermission, Reason, ScId, SnId};
use dsp_schema::{CompileInput, Policy};

fn image(settings: &str) -> Vec<u8> {
    let text = format!(
        "<DSP xmlns='urn:dsi:dsp:1' {settings}>
           <zone name='web' ScID='10'/>
           <zone name='vault' ScID='11' nodes='2'/>
           <zone name='db' ScID='12'/>
           <zone name='cache' ScID='13'/>
           <contexts><context name='old' ScID='20'/><context name='allowed' ScID='21'/></contexts>
           <deny from='db' to='default' unix='/run/dsi/workload.sock'/>
           <deny from='cache' to='default' unix='/run/dsi/*'/>
           <allow from='allowed' to='default' unix='/run/dsi/workload.sock'/>
         </DSP>"
    );
    let input = CompileInput {
        cluster_uuid: [1; 16],
        version: 1,
    };
    Policy::parse("policy.xml", text.as_bytes())
        .unwrap()
        .compile(&input)
        .unwrap()
}

#[test]
fn a_zone_has_an_identity_where_it_is_hosted_unless_a_rule_denies_it() {
    for mode in ["enforcing", "permissive"] {
        let bytes = image(&format!("mode='{mode}'"));
        let image = Image::validate(&bytes).unwrap();
        for (zone, node, reason) in [
            (10, 1, Reason::None),
            (11, 2, Reason::None),
            (11, 1, Reason::NotHosted),
            (12, 1, Reason::DeniedByRule),
            (13, 1, Reason::DeniedByRule),
            (20, 1, Reason::NoPermission),
            (21, 1, Reason::None),
            (99, 1, Reason::NoPermission),
            (0, 1, Reason::NoPermission),
            (1, 1, Reason::NoPermission),
            (2, 1, Reason::NoPermission),
        ] {
            let decision = image
                .policy()
                .identity(ScId(zone), SnId::node(node).unwrap());
            assert_eq!(decision.reason, reason, "{mode}: {zone} on {node}");
            assert_eq!(decision.is_refusal(), reason != Reason::None);
        }
    }
}

#[test]
fn zones_reach_no_other_socket_of_the_management_zone() {
    use ProcessPermission::{UnixConnect, UnixSend};
    let bytes = image("mode='enforcing'");
    let image = Image::validate(&bytes).unwrap();
    let node = SnId::node(1).unwrap();
    let may = |zone, permission, path: &[u8]| {
        let policy = image.policy();
        policy
            .unix(ScId(zone), node, ScId::MANAGEMENT, permission, path)
            .permit
    };
    assert!(may(10, UnixConnect, WORKLOAD_SOCKET) && may(2, UnixConnect, WORKLOAD_SOCKET));
    assert!(!may(12, UnixConnect, WORKLOAD_SOCKET) && !may(11, UnixConnect, WORKLOAD_SOCKET));
    assert!(!may(10, UnixSend, WORKLOAD_SOCKET));
    assert!(!may(10, UnixConnect, b"/run/dsi/workload.sock2"));
}

#[test]
fn only_a_boot_policy_may_have_version_0() {
    let mut bytes = image("mode='enforcing'");
    let version = |bytes: &[u8]| Image::validate_for_boot(bytes).map(|it| it.meta().version());
    assert_eq!(version(&bytes), Ok(1));
    bytes[header::VERSION] = 0;
    assert_eq!(version(&bytes), Ok(0));
    assert_eq!(Image::validate(&bytes).unwrap_err().offset, header::VERSION);
    // The other checks still apply.
    bytes[header::RESERVED] = 1;
    assert_eq!(version(&bytes).unwrap_err().offset, header::RESERVED);
}
