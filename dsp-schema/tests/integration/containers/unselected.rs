// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of the built-in zone for containers that no workload selects.

use super::document;
use dsi_engine::image::header;
use dsi_engine::{Image, ScId, SnId, SocketPermission};
use dsp_schema::{CompileInput, Defaults, Policy, UNSELECTED};

const WEB: &str = "<zone name='web' ScID='10'><workload container='web'/></zone>";
const HIGHEST: ScId = ScId(u32::MAX - 1);

fn parse(children: &str, defaults: Defaults) -> Result<Policy, String> {
    let policy = Policy::parse_with("policy.xml", document(children).as_bytes(), defaults);
    policy.map_err(|errors| errors.to_string())
}

fn image(children: &str, defaults: Defaults) -> Vec<u8> {
    let input = CompileInput {
        cluster_uuid: [7; 16],
        version: 1,
    };
    parse(children, defaults).unwrap().compile(&input).unwrap()
}

fn zone(children: &str, defaults: Defaults) -> Option<ScId> {
    let bytes = image(children, defaults);
    Image::validate(&bytes).unwrap().meta().unselected_zone()
}

#[test]
fn only_a_new_policy_with_a_container_selector_has_the_zone() {
    assert_eq!(zone(WEB, Defaults::Safe), Some(HIGHEST));
    assert_eq!(zone(WEB, Defaults::Former), None);
    let by_unit = WEB.replace("container='web'", "unit='web.service'");
    assert_eq!(zone(&by_unit, Defaults::Safe), None);
    let rule = format!("<allow from='{UNSELECTED}' to='web' tcp='80'/>");
    let error = parse(&format!("{by_unit}{rule}"), Defaults::Safe).unwrap_err();
    assert!(error.contains("selects no container"), "{error}");
}

#[test]
fn the_zone_takes_no_scid_and_no_name_of_the_policy() {
    let declaring =
        |range| format!("<contexts><context name='unselected' ScID='{range}'/></contexts>{WEB}");
    assert_eq!(
        zone(&declaring("5000-4294967294"), Defaults::Safe),
        Some(ScId(4999))
    );
    let full = declaring("4-4294967294").replace("'10'", "'3'");
    let error = parse(&full, Defaults::Safe).unwrap_err();
    assert!(error.contains("leaves no ScID"), "{error}");
    let claiming = format!("{WEB}<zone name='{UNSELECTED}' ScID='11'/>");
    assert!(
        parse(&claiming, Defaults::Former).is_err() && parse(&claiming, Defaults::Safe).is_err()
    );
}

#[test]
fn rules_and_groups_name_the_zone_and_it_causes_no_warning() {
    let group = format!("<contexts><group name='clients'>{UNSELECTED} default</group></contexts>");
    let rules = format!(
        "<allow from='clients' to='web' tcp='80'/><allow from='web' to='{UNSELECTED}' tcp='81'/>"
    );
    for children in [WEB.to_owned(), format!("{group}{WEB}{rules}")] {
        let policy = parse(&children, Defaults::Safe).unwrap();
        assert_eq!(policy.names().context(HIGHEST.0), Some(UNSELECTED));
        let warnings = policy.warnings("policy.xml", document(&children).as_bytes(), 0);
        assert_eq!(warnings.map(|found| found.to_string()), None);
    }
}

#[test]
fn the_zone_has_its_own_sockets_and_no_identity() {
    let bytes = image(WEB, Defaults::Safe);
    let image = Image::validate(&bytes).unwrap();
    let policy = image.policy();
    let may = |target, permission| {
        policy
            .socket(HIGHEST, SnId::NONE, target, permission)
            .permit
    };
    assert!(may(HIGHEST, SocketPermission::Create));
    assert!(!may(HIGHEST, SocketPermission::CreateUnmediated));
    assert!(!may(ScId::DEFAULT, SocketPermission::Receive));
    assert!(!policy.identity(HIGHEST, SnId::NONE).permit);
}

#[test]
fn an_image_has_a_valid_zone_exactly_if_it_needs_one() {
    for (defaults, scids) in [
        (Defaults::Safe, &[0, 1, 2, u32::MAX][..]),
        (Defaults::Former, &[11]),
    ] {
        for scid in scids {
            let mut bytes = image(WEB, defaults);
            bytes[header::UNSELECTED..header::RESERVED].copy_from_slice(&scid.to_le_bytes());
            let error = Image::validate(&bytes).err();
            assert_eq!(
                error.map(|error| error.offset),
                Some(header::UNSELECTED),
                "{scid}"
            );
        }
    }
}
