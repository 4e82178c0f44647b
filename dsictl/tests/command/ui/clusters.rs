// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Two clusters with policies and recorded flows: a web shop, and a company with 200 zones.

use std::{fmt::Write, fs, time::UNIX_EPOCH};

use dsi_api::v1::{self, FlowVerdict, from_manager::Body};

use crate::common::world::{Manager, Temper, World, refusal};

const OUTSIDE: u32 = u32::MAX;

/// A running cluster, and a policy that is being written together with its flows.
pub struct Scene {
    pub world: World,
    managers: Vec<Manager>,
    zones: Vec<String>,
    rules: Vec<String>,
    flows: Vec<v1::Flow>,
}

fn now_ms() -> i64 {
    i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap()
}

impl Scene {
    fn new(zones: Vec<String>) -> Self {
        let world = World::start();
        let nodes = ["edge-1", "app-1", "data-1"].into_iter().zip(1..);
        let managers = nodes.map(|(name, snid)| world.join(name, snid, Temper::Willing));
        Self {
            managers: managers.collect(),
            world,
            zones,
            rules: Vec::new(),
            flows: Vec::new(),
        }
    }

    fn scid(&self, zone: &str) -> u32 {
        let position = self.zones.iter().zip(10..).find(|(name, _)| *name == zone);
        position.map_or(if zone == "default" { 2 } else { OUTSIDE }, |it| it.1)
    }

    /// The number that the next rule gets. Each zone is a rule too.
    fn next_rule(&self) -> u32 {
        u32::try_from(self.zones.len() + self.rules.len() + 1).unwrap()
    }

    fn flow(&mut self, from: &str, to: &str, port: u32, count: u64) -> &mut v1::Flow {
        let (sscid, tscid) = (self.scid(from), self.scid(to));
        let node = |scid| {
            if scid == OUTSIDE {
                0
            } else {
                1 + (scid + 2) % 3
            }
        };
        let is_outside = sscid == OUTSIDE || tscid == OUTSIDE;
        self.flows.push(v1::Flow {
            first_unix_ms: now_ms(),
            last_unix_ms: now_ms(),
            node_snid: node(if tscid == OUTSIDE { sscid } else { tscid }),
            sscid,
            ssnid: node(sscid),
            tscid,
            tsnid: node(tscid),
            protocol: 6,
            port,
            verdict: FlowVerdict::Allowed.into(),
            policy_version: 1,
            count,
            address: if is_outside { "203.0.113.7" } else { "" }.to_owned(),
            ..v1::Flow::default()
        });
        self.flows.last_mut().unwrap()
    }

    fn allow(&mut self, clients: &str, to: &str, port: u32, count: u64) {
        for (from, share) in clients.split(' ').zip(1..) {
            self.flow(from, to, port, count / share).rule = self.next_rule();
        }
        self.rules.push(format!(
            r#"<allow from="{clients}" to="{to}" tcp="{port}"/>"#
        ));
    }

    fn deny(&mut self, from: &str, to: &str, port: u32, count: u64) -> &mut v1::Flow {
        let flow = self.flow(from, to, port, count);
        flow.verdict = FlowVerdict::Denied.into();
        flow.reason = "no-permission".to_owned();
        flow
    }

    /// Applies the policy. `attributes` are added to its root element.
    pub fn apply(&self, attributes: &str, comment: &str) {
        let mut xml = format!("<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"{attributes}>\n");
        for (name, scid) in self.zones.iter().zip(10..) {
            writeln!(xml, r#"  <zone name="{name}" ScID="{scid}"/>"#).unwrap();
        }
        let file = self.world.cluster.file("policy.xml");
        fs::write(&file, format!("{xml}{}\n</DSP>\n", self.rules.join("\n"))).unwrap();
        let file = file.to_str().unwrap();
        self.world
            .dsictl(&["policy", "apply", file, "--comment", comment])
            .ends(0);
    }

    /// Has each manager report its flows, and the first manager also `lost` lost flows. Returns when the server has
    /// stored them.
    fn report(&mut self, stream: u64, lost: u64) {
        for (manager, snid) in self.managers.iter().zip(1..) {
            let own = self.flows.iter().filter(|flow| flow.node_snid == snid);
            let batch = v1::AuditBatch {
                stream,
                sequence: 1,
                flows: Some(v1::FlowReport {
                    flows: own.cloned().collect(),
                    lost: if snid == 1 { lost } else { 0 },
                    ..v1::FlowReport::default()
                }),
                ..v1::AuditBatch::default()
            };
            manager.send(&self.world, Body::Audit(batch));
        }
        self.world
            .poll(&["--json", "flows", "--limit", "5000"], |run| {
                run.code == 0 && run.json()["flows"].as_array().unwrap().len() >= self.flows.len()
            });
    }

    /// Reports a flow from a new zone, one to a closed port, one from two hours ago, and 1,234 lost ones.
    pub fn report_more(&mut self) {
        self.flows.clear();
        self.deny("default", "redis", 22, 1);
        let closed = self.flow("outside", "frontend", 23, 5);
        (closed.verdict, closed.tscid) = (FlowVerdict::Closed.into(), 0);
        let old = self.deny("email", "redis", 25, 1);
        old.first_unix_ms -= 2 * 3_600_000;
        old.last_unix_ms = old.first_unix_ms;
        self.report(3, 1234);
    }

    /// Reports a denial with the processes at both ends, and waits until the server has it.
    pub fn report_denial(&self, serial: u32, ends: [(&str, &str, &str); 2]) {
        let [source, target] = ends.map(|(zone, comm, program)| v1::ProcessContext {
            scid: self.scid(zone),
            pid: 800 + self.scid(zone),
            comm: comm.to_owned(),
            program: program.to_owned(),
            user: zone.to_owned(),
            container: Some(Box::new(v1::Container {
                name: comm.to_owned(),
                image: "docker.io/library/nginx:1".to_owned(),
                ..v1::Container::default()
            })),
            ..v1::ProcessContext::default()
        });
        let event = v1::AuditEvent {
            time_unix_ns: now_ms() * 1_000_000,
            permission: "connect".to_owned(),
            protocol: "tcp".to_owned(),
            sscid: source.scid,
            // A node can name only its own processes, so both ends of the denial are on one node.
            ssnid: 2,
            tscid: target.scid,
            source_process: Some(source),
            target_process: Some(target),
            ..refusal(serial)
        };
        let id = event.id.clone();
        self.managers[1].refused(&self.world, event);
        self.world.poll(&["explain", &id], |run| run.code == 0);
    }

    pub fn raise_alarm(&self, summary: &str) {
        let roles = "admin set admin --role policy,security-officer,ids";
        self.world.dsictl(&Vec::from_iter(roles.split(' '))).ends(0);
        let submit = "alarms submit --kind sql-injection --severity high --scid 10";
        self.world
            .dsictl(&Vec::from_iter(submit.split(' ').chain([summary])))
            .ends(0);
    }
}

/// The web shop cluster. Line 14 of its policy denies `frontend` access to `payment`, and line 16 allows `frontend`
/// access to `ads`.
pub fn shop() -> Scene {
    let zones = "frontend ads cart checkout currency email payment catalog recommendation shipping redis load";
    let mut shop = Scene::new(zones.split(' ').map(str::to_owned).collect());
    let rule = shop.next_rule();
    shop.rules.push(
        r#"<deny from="frontend" to="payment" comment="Only checkout handles cards"/>"#.to_owned(),
    );
    let flow = shop.deny("frontend", "payment", 50051, 3);
    (flow.rule, flow.reason) = (rule, "denied-by-rule".to_owned());
    shop.allow("outside load", "frontend", 8080, 48_211);
    shop.allow("frontend", "ads", 9555, 9_120);
    shop.allow("frontend", "checkout", 5050, 1_304);
    shop.allow("frontend", "recommendation", 8080, 8_876);
    shop.allow("frontend checkout", "cart", 7070, 12_450);
    shop.allow("frontend checkout", "currency", 7000, 20_118);
    shop.allow("frontend checkout", "shipping", 50051, 2_630);
    shop.allow("frontend checkout recommendation", "catalog", 3550, 31_007);
    shop.allow("checkout", "email", 8080, 1_288);
    shop.allow("checkout", "payment", 50051, 1_301);
    shop.allow("cart", "redis", 6379, 64);
    shop.deny("recommendation", "redis", 6379, 27);
    shop.deny("ads", "outside", 443, 112);
    shop.apply("", "Separate the shop's services");
    shop.report(2, 0);
    shop
}

/// The company cluster: 22 teams of nine zones each, and two zones that every team uses.
pub fn company() -> Scene {
    let teams = "ads auth billing cart catalog chat crm docs fraud geo hr ledger mail media orders pay quotes risk search \
                 ship stock tax";
    let teams: Vec<&str> = teams.split(' ').collect();
    let roles = [
        "web", "api", "worker", "cron", "db", "cache", "queue", "index", "admin",
    ];
    let zones = teams
        .iter()
        .flat_map(|team| roles.map(|role| format!("{team}-{role}")));
    let mut company = Scene::new(
        zones
            .chain(["ingress", "vault"].map(str::to_owned))
            .collect(),
    );
    for (at, team) in teams.iter().enumerate() {
        let own = |roles: &str| {
            Vec::from_iter(roles.split(' ').map(|role| format!("{team}-{role}"))).join(" ")
        };
        let other =
            |offset: usize, role: &str| format!("{}-{role}", teams[(at + offset) % teams.len()]);
        company.allow("ingress", &own("web"), 443, 5_000);
        company.allow(&own("web admin"), &own("api"), 8080, 4_000);
        company.allow(&own("api worker cron"), &own("db"), 5432, 300);
        company.allow(&own("api web"), &own("cache"), 6379, 90);
        company.allow(&own("api worker cron"), &own("queue"), 5672, 60);
        company.allow(&own("api worker"), &own("index"), 9200, 700);
        company.allow(&own("api worker"), "vault", 8200, 24);
        company.allow(&own("api"), &other(5, "api"), 8443, 800);
        if at % 4 == 0 {
            company.deny(&own("cron"), &other(3, "db"), 5432, 9 + at as u64);
        }
    }
    company.apply("", "200 zones");
    company.report(2, 0);
    company
}
