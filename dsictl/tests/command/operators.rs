// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A provider with two customers. All that belongs to the second one carries a marker.

mod page;
mod quarantine;
mod report;
mod scopes;

use std::{
    fs,
    sync::atomic::{AtomicU32, Ordering},
    time::UNIX_EPOCH,
};

use dsi_api::v1::{self, FlowVerdict, from_manager::Body};

use crate::{
    admin::Administrator,
    common::{
        Run,
        world::{Manager, Temper, World, refusal},
    },
};

const MARKER: &str = "zqx";
const MARKED_ADDRESS: &str = "203.0.113.66";
const OWN_ADDRESS: &str = "198.51.100.7";
const OUTSIDE: u32 = u32::MAX;
const SHOP: u32 = 200;
const OTHER: u32 = 300;

const MAIN: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="proxy" ScID="10"/>
  <includes>
    <include href="shop.xml" name="shop" contexts="200-299" reach="outside proxy" paths="/srv/shop"/>
    <include href="zqx.xml" name="zqx" contexts="300-399" reach="outside proxy" paths="/srv/zqx"/>
  </includes>
  <deny from="zqx" to="shop" comment="zqx &lt;img src=x onerror=alert(1)> must stay away"/>
</DSP>"#;

const SHOP_PART: &str = r#"<part xmlns="urn:dsi:dsp:1">
  <zone name="shop-web" ScID="200"><files private="/srv/shop"/></zone>
  <zone name="shop-db" ScID="201"/>
  <zone name="shop-idle" ScID="202"/>
  <allow from="shop-web" to="shop-db" tcp="5432" comment="orders"/>
  <allow from="shop-web" to="proxy" tcp="3128"/>
</part>"#;

const OTHER_PART: &str = r#"<part xmlns="urn:dsi:dsp:1">
  <zone name="zqx-app" ScID="300"><files private="/srv/zqx"/></zone>
  <allow from="zqx-app" to="203.0.113.66" tcp="443" comment="zqx pays here"/>
  <allow from="proxy" to="zqx-app" tcp="8080" id="zqx-front"/>
</part>"#;

fn now_ms() -> i64 {
    i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap()
}

/// The arguments of a command line.
fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn process(scid: u32) -> v1::ProcessContext {
    let name = if scid == OTHER { MARKER } else { "php" };
    v1::ProcessContext {
        scid,
        pid: 1000 + scid,
        comm: name.to_owned(),
        program: format!("/usr/bin/{name}"),
        unit: format!("{name}.service"),
        user: name.to_owned(),
        command: format!("{name} --password secret"),
        ..v1::ProcessContext::default()
    }
}

struct Provider {
    world: World,
    munster: Manager,
    colby: Manager,
    /// The number of the last audit batch.
    batches: AtomicU32,
}

impl Provider {
    fn start() -> Self {
        let world = World::start();
        let provider = Self {
            munster: world.join("munster", 1, Temper::Inspected),
            colby: world.join("colby", 2, Temper::Willing),
            world,
            batches: AtomicU32::new(0),
        };
        provider
            .apply(|text| text.to_owned(), "--comment zqx-arrives")
            .ends(0);
        provider
            .munster
            .processes
            .send_replace(vec![process(SHOP), process(OTHER)]);
        provider
    }

    /// Applies the policy after `edit` has changed each of its files.
    fn apply(&self, edit: impl Fn(&str) -> String, options: &str) -> Run {
        let file = |name: &str| self.world.cluster.file(name);
        for (name, text) in [
            ("main.xml", MAIN),
            ("shop.xml", SHOP_PART),
            ("zqx.xml", OTHER_PART),
        ] {
            fs::write(file(name), edit(text)).unwrap();
        }
        self.run(&format!(
            "policy apply {} {options}",
            file("main.xml").display()
        ))
    }

    fn run(&self, line: &str) -> Run {
        self.world.dsictl(&words(line.trim_end()))
    }

    /// The first customer's administrator.
    fn dora(&self) -> Administrator {
        Administrator::join(&self.world, "dora", "operate --zones shop")
    }

    /// Has `munster` report flows and denials of both customers under policy 1, and waits until they are stored. Returns the
    /// ids of the events: the other customer's own, one between the two, and the first customer's own.
    fn plant(&self) -> [String; 3] {
        let batch = self.batches.fetch_add(1, Ordering::Relaxed) + 1;
        let flow = |sscid, tscid, address: &str, verdict: FlowVerdict| v1::Flow {
            first_unix_ms: now_ms(),
            last_unix_ms: now_ms(),
            node_snid: 1,
            sscid,
            ssnid: 1,
            tscid,
            tsnid: (tscid != OUTSIDE).into(),
            protocol: 6,
            port: 443,
            address: address.to_owned(),
            verdict: verdict.into(),
            reason: if verdict == FlowVerdict::Denied {
                "no-permission"
            } else {
                ""
            }
            .to_owned(),
            policy_version: 1,
            count: 7,
            ..v1::Flow::default()
        };
        let flows = vec![
            flow(OTHER, OUTSIDE, MARKED_ADDRESS, FlowVerdict::Allowed),
            flow(OTHER, SHOP, "", FlowVerdict::Denied),
            flow(SHOP, 201, "", FlowVerdict::Allowed),
            flow(SHOP, OUTSIDE, OWN_ADDRESS, FlowVerdict::Denied),
        ];
        let event = |serial: u32, sscid, tscid| v1::AuditEvent {
            id: format!("1-0badcafe-{}", 10 * batch + serial),
            time_unix_ns: now_ms() * 1_000_000,
            sscid,
            tscid,
            tsnid: 1,
            source_address: MARKED_ADDRESS.to_owned(),
            comm: MARKER.to_owned(),
            source_process: Some(process(sscid)),
            ..refusal(0)
        };
        let file = |serial, scid, path: &str| v1::AuditEvent {
            class: "file".to_owned(),
            permission: "write".to_owned(),
            hook: "file_open".to_owned(),
            protocol: String::new(),
            source_address: String::new(),
            target_address: String::new(),
            comm: process(scid).comm,
            path: path.to_owned(),
            ..event(serial, scid, 0)
        };
        let events = vec![
            file(1, OTHER, "/srv/zqx/key"),
            v1::AuditEvent {
                target_process: Some(process(SHOP)),
                ..event(2, OTHER, SHOP)
            },
            v1::AuditEvent {
                enforced: false,
                ..file(3, SHOP, "/etc/shop.conf")
            },
        ];
        let ids = std::array::from_fn(|at| events[at].id.clone());
        let batch = v1::AuditBatch {
            stream: 1,
            sequence: batch.into(),
            events,
            flows: Some(v1::FlowReport {
                flows,
                ..v1::FlowReport::default()
            }),
            ..v1::AuditBatch::default()
        };
        self.munster.send(&self.world, Body::Audit(batch));
        self.world
            .poll(&["flows"], |run| run.stdout.contains(OWN_ADDRESS));
        self.world.poll(&["audit", "ls"], |run| {
            ids.iter().all(|id: &String| run.stdout.contains(id))
        });
        ids
    }

    /// Has a detector raise an alarm about a zone.
    fn raise_alarm(&self, scid: u32, summary: &str) {
        self.run("admin set admin --role operate,policy,security-officer,ids")
            .ends(0);
        self.run(&format!("alarms submit --kind zqx-ids --severity high --scid {scid} --address {MARKED_ADDRESS} {summary}")).ends(0);
    }
}

#[track_caller]
fn assert_unmarked(what: &str, text: &str) {
    assert!(
        !text.contains(MARKER) && !text.contains(MARKED_ADDRESS),
        "{what}: {text}"
    );
}
