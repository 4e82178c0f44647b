//! Maps records to events of the Open Cybersecurity Schema Framework. Files, syslog and OTLP all carry this form.

use std::fmt::Write as _;
use std::net::IpAddr;

use dsi_api::journal::{Entry, Line};
use dsi_api::v1::history_record::Body;
use dsi_api::v1::{Alarm, AuditEvent, Container, Flow, FlowVerdict, ProcessContext};
use dsi_engine::{AuditClass, ScId, text::escape_unprintable};
use serde_json::{Value, json};

use super::names::BatchNames;
use super::record::{Content, Record, clamp_time, topic};
use crate::config::export::Topic;

const SCHEMA_VERSION: &str = "1.8.0";

/// An OCSF class or activity: its ID and its caption.
type Named = (u32, &'static str);

const BASE_EVENT: Named = (0, "Base Event");
const DETECTION_FINDING: Named = (2004, "Detection Finding");
const NETWORK_ACTIVITY: Named = (4001, "Network Activity");

const OTHER_ACTIVITY: u32 = 99;

/// OCSF's severities.
#[derive(Clone, Copy, Debug)]
pub(super) enum Severity {
    Informational = 1,
    Low,
    Medium,
    High,
    Critical,
}

impl Severity {
    pub(super) fn of(alarm: &Alarm) -> Self {
        use dsi_api::v1::Severity as Api;
        match alarm.severity() {
            Api::Low => Self::Low,
            Api::Unspecified | Api::Medium => Self::Medium,
            Api::High => Self::High,
            Api::Critical => Self::Critical,
        }
    }

    pub(super) fn caption(self) -> &'static str {
        match self {
            Self::Informational => "Informational",
            Self::Low => "Low",
            Self::Medium => "Medium",
            Self::High => "High",
            Self::Critical => "Critical",
        }
    }
}

/// An OCSF event, with the parts that syslog and OTLP repeat in their headers.
pub(super) struct Event {
    /// The kind of record: `denial`, `flow`, `alarm`, `journal` or `loss`.
    pub(super) code: &'static str,
    pub(super) unix_ms: i64,
    pub(super) severity: Severity,
    /// The node that the event is from or about; 0 means none.
    pub(super) snid: u32,
    class: Named,
    activity: Named,
    message: String,
    pub(super) json: Value,
}

impl Event {
    /// Maps a record to an OCSF event.
    pub(super) fn new(record: &Record, names: &BatchNames) -> Self {
        let mut event = match &record.content {
            Content::Stored(body @ Body::Event(it)) if topic(body) == Topic::Losses => {
                let unix_ms = it.time_unix_ns / 1_000_000;
                loss(it.suppressed, "events", "overflow", it.node_snid, unix_ms)
            }
            Content::Stored(Body::Event(it)) => denial(it, names),
            Content::Stored(Body::Flow(it)) => flow(it, names),
            Content::Stored(Body::Alarm(it)) => alarm(it, names),
            Content::Stored(Body::Loss(it)) => {
                loss(it.flows, "flows", "overflow", it.snid, record.unix_ms)
            }
            Content::Journal(entry, line) => journal_entry(entry, line),
            Content::Missed(count, cause) => loss(*count, "records", cause, 0, record.unix_ms),
        };
        event.add_common_attributes(&record.id, names);
        prune(&mut event.json);
        event
    }

    fn add_common_attributes(&mut self, id: &str, names: &BatchNames) {
        let ((class, class_name), (activity, activity_name)) = (self.class, self.activity);
        let json = &mut self.json;
        json["category_uid"] = json!(class / 1000);
        json["class_uid"] = json!(class);
        json["class_name"] = json!(class_name);
        json["activity_id"] = json!(activity);
        json["activity_name"] = json!(activity_name);
        json["type_uid"] = json!(class * 100 + activity);
        json["time"] = json!(clamp_time(self.unix_ms));
        json["severity_id"] = json!(self.severity as u8);
        json["severity"] = json!(self.severity.caption());
        json["message"] = json!(escape_unprintable(&self.message));
        if self.snid != 0 {
            let name = names.node(self.snid);
            json["device"] = json!({"type_id": 0, "uid": self.snid.to_string(), "name": name});
        }
        let metadata = &mut json["metadata"];
        metadata["uid"] = json!(id);
        metadata["version"] = json!(SCHEMA_VERSION);
        metadata["profiles"] = json!(["host", "security_control"]);
        metadata["event_code"] = json!(self.code);
        metadata["log_name"] = json!(names.cluster);
        metadata["tenant_uid"] = json!(names.cluster_uuid);
        metadata["product"] =
            json!({"name": "DSI", "vendor_name": "DSI", "version": env!("CARGO_PKG_VERSION")});
    }

    /// The event as one line of printable ASCII, which no terminal or log parser can misread.
    pub(super) fn line(&self) -> String {
        let json = self.json.to_string();
        let mut line = String::with_capacity(json.len());
        for c in json.chars() {
            if c <= '~' {
                line.push(c);
                continue;
            }
            // Non-ASCII characters and DEL occur only in JSON strings, where they can be escaped.
            for unit in c.encode_utf16(&mut [0; 2]) {
                let _ = write!(line, "\\u{unit:04x}");
            }
        }
        line
    }
}

/// The source or the target of a denial or a flow.
struct End<'a> {
    scid: u32,
    snid: u32,
    zone: Option<String>,
    node: Option<&'a str>,
    address: &'a str,
    port: u32,
    process: Option<&'a ProcessContext>,
}

impl<'a> End<'a> {
    fn new(names: &'a BatchNames, policy_version: u64, scid: u32, snid: u32) -> Self {
        Self {
            scid,
            snid,
            // Name no zone for ScID 0: it usually means that there is no socket or process, rather than the kernel.
            zone: (names.policy(policy_version).zone(scid)).filter(|_| scid != 0),
            node: names.node(snid),
            address: "",
            port: 0,
            process: None,
        }
    }

    fn container(&self) -> Option<&'a Container> {
        self.process?.container.as_deref()
    }

    fn endpoint(&self) -> Value {
        json!({
            "uid": self.snid.to_string(),
            "name": self.node,
            "zone": self.zone,
            "ip": self.address.parse::<IpAddr>().ok(),
            "port": u16::try_from(self.port).ok().filter(|port| *port != 0),
            "svc_name": self.process.map(|process| &process.unit),
        })
    }

    /// The attributes of this source or target that are the same in every OCSF event class. OCSF has no place for the
    /// target's process.
    fn details(&self) -> Value {
        json!({
            "scid": self.scid,
            "snid": self.snid,
            "zone": self.zone,
            "node": self.node,
            "address": self.address,
            "unit": self.process.map(|process| &process.unit),
            "process": self.process.map(process),
            "container": self.container(),
        })
    }

    fn describe(&self) -> String {
        let mut text = self
            .zone
            .clone()
            .unwrap_or_else(|| format!("zone {}", self.scid));
        if let Some(node) = self.node {
            let _ = write!(text, " on {node}");
        }
        if let Some(process) = self.process {
            let within = self.container().map(|it| format!(" in {}", it.label()));
            let _ = write!(text, " ({}{})", process.comm, within.unwrap_or_default());
        }
        if !self.address.is_empty() {
            let _ = write!(text, " at {}", self.address);
        }
        if self.port != 0 {
            let _ = write!(text, " port {}", self.port);
        }
        text
    }
}

fn process(process: &ProcessContext) -> Value {
    json!({
        "pid": process.pid,
        "name": process.comm,
        "path": process.program,
        "user": {"uid": process.uid.to_string(), "name": process.user},
    })
}

/// The OCSF attributes that denials and flows share.
fn decision(ends: &[End<'_>; 2], names: &BatchNames, policy_version: u64, rule: u32) -> Value {
    let known = names.policy(policy_version).rule(rule);
    json!({
        "actor": {"process": ends[0].process.map(process)},
        "policy": (policy_version != 0)
            .then(|| json!({"uid": names.cluster_uuid, "version": policy_version.to_string()})),
        "firewall_rule": (rule != 0).then(|| json!({
            "uid": rule.to_string(),
            "name": known.map(|it| &it.id),
            "desc": known.map(|it| &it.comment),
        })),
        "unmapped": {"source": ends[0].details(), "target": ends[1].details()},
    })
}

fn add_connection(json: &mut Value, ends: &[End<'_>; 2], protocol: Option<u32>) {
    let name = PROTOCOLS.iter().find(|it| Some(it.0) == protocol);
    let direction = match ends.each_ref().map(|end| ScId(end.scid) == ScId::OUTSIDE) {
        [true, _] => (1, "Inbound"),
        [_, true] => (2, "Outbound"),
        _ => (3, "Lateral"),
    };
    json["src_endpoint"] = ends[0].endpoint();
    json["dst_endpoint"] = ends[1].endpoint();
    json["connection_info"] = json!({
        "direction_id": direction.0,
        "direction": direction.1,
        "protocol_num": protocol,
        "protocol_name": name.map(|it| it.1),
    });
}

const PROTOCOLS: [Named; 5] = [
    (1, "icmp"),
    (6, "tcp"),
    (17, "udp"),
    (58, "ipv6-icmp"),
    (132, "sctp"),
];

/// An action and a disposition of the OCSF profile `security_control`.
type Outcome = (Named, Named);

const ALLOWED: Outcome = ((1, "Allowed"), (1, "Allowed"));
const BLOCKED: Outcome = ((2, "Denied"), (2, "Blocked"));
const LOGGED: Outcome = ((3, "Observed"), (17, "Logged"));

fn add_outcome(json: &mut Value, (action, disposition): Outcome) {
    json["action_id"] = json!(action.0);
    json["action"] = json!(action.1);
    json["disposition_id"] = json!(disposition.0);
    json["disposition"] = json!(disposition.1);
}

fn denial(event: &AuditEvent, names: &BatchNames) -> Event {
    let ends = [
        End {
            address: &event.source_address,
            port: event.source_port,
            process: event.source_process.as_ref(),
            ..End::new(names, event.policy_version, event.sscid, event.ssnid)
        },
        End {
            address: &event.target_address,
            port: event.target_port,
            process: event.target_process.as_ref(),
            ..End::new(names, event.policy_version, event.tscid, event.tsnid)
        },
    ];
    let mut json = decision(&ends, names, event.policy_version, event.rule);
    let (outcome, verb, severity, activity) = match event.enforced {
        true => (BLOCKED, "denied", Severity::Low, (5, "Refuse")),
        false => (LOGGED, "logged", Severity::Informational, (6, "Traffic")),
    };
    add_outcome(&mut json, outcome);
    json["is_alert"] = json!(event.is_alarm());
    json["status_detail"] = json!(event.reason);
    json["metadata"]["original_event_uid"] = json!(event.id);
    let unmapped = &mut json["unmapped"];
    unmapped["class"] = json!(event.class);
    unmapped["permission"] = json!(event.permission);
    unmapped["hook"] = json!(event.hook);
    unmapped["phase"] = json!(event.phase);
    unmapped["path"] = json!(event.path);
    unmapped["pid"] = json!((event.pid != 0).then_some(event.pid));
    unmapped["comm"] = json!(event.comm);
    unmapped["suppressed"] = json!(event.suppressed);
    let (class, activity) = if event.protocol.is_empty() {
        (BASE_EVENT, (OTHER_ACTIVITY, "Access"))
    } else {
        let named = PROTOCOLS.iter().find(|it| it.1 == event.protocol);
        let number = named.map(|it| it.0).or(event.protocol.parse().ok());
        let number = number.or(dsi_engine::protocols::from_name(&event.protocol).map(Into::into));
        add_connection(&mut json, &ends, number);
        (NETWORK_ACTIVITY, activity)
    };
    let [source, target] = ends.map(|end| end.describe());
    let mut parties = format!("from {source} to {target}");
    if event.class == AuditClass::File.name() {
        // The target of an event about a file is its owner, and 0 if it has none.
        let path = (!event.path.is_empty()).then(|| format!("of {} ", event.path));
        let owner = (event.tscid != 0).then(|| format!(", owned by {target}"));
        let [path, owner] = [path, owner].map(Option::unwrap_or_default);
        parties = format!("{path}by {source}{owner}");
    } else if event.class == "network" && !event.path.is_empty() {
        json["dst_endpoint"]["hostname"] = json!(event.path);
    }
    Event {
        code: if event.reason == dsi_api::audit::ACTIVITY {
            "activity"
        } else {
            "denial"
        },
        unix_ms: event.time_unix_ns / 1_000_000,
        severity: if event.is_alarm() {
            Severity::High
        } else {
            severity
        },
        snid: event.node_snid,
        class,
        activity,
        message: format!(
            "{verb} {}:{} {parties}: {}",
            event.class, event.permission, event.reason
        ),
        json,
    }
}

fn flow(flow: &Flow, names: &BatchNames) -> Event {
    let mut ends = [(flow.sscid, flow.ssnid), (flow.tscid, flow.tsnid)]
        .map(|(scid, snid)| End::new(names, flow.policy_version, scid, snid));
    let server = usize::from(!flow.reply);
    ends[server].port = flow.port;
    ends[1 - server].port = flow.client_port;
    // The flow's address is that of the source, because the receiver's node counts a flow. For a flow that leaves the
    // cluster, it is that of the target.
    ends[usize::from(ScId(flow.tscid) == ScId::OUTSIDE)].address = &flow.address;
    let (verdict, outcome, activity) = match flow.verdict() {
        FlowVerdict::Allowed => ("allowed", ALLOWED, (6, "Traffic")),
        FlowVerdict::Denied => ("denied", BLOCKED, (5, "Refuse")),
        FlowVerdict::WouldDeny => ("would-deny", LOGGED, (6, "Traffic")),
        FlowVerdict::Closed => ("closed", LOGGED, (4, "Fail")),
        FlowVerdict::Filtered => ("filtered", LOGGED, (4, "Fail")),
        FlowVerdict::Unspecified => ("unknown", LOGGED, (0, "Unknown")),
    };
    let mut json = decision(&ends, names, flow.policy_version, flow.rule);
    add_connection(&mut json, &ends, Some(flow.protocol));
    add_outcome(&mut json, outcome);
    add_period(&mut json, flow.first_unix_ms, flow.last_unix_ms, flow.count);
    json["status_detail"] = json!(flow.reason);
    json["unmapped"]["verdict"] = json!(verdict);
    json["unmapped"]["reply"] = json!(flow.reply);
    json["unmapped"]["multicast"] = json!(flow.multicast);
    let [source, target] = ends.map(|end| end.describe());
    Event {
        code: "flow",
        unix_ms: flow.last_unix_ms,
        severity: Severity::Informational,
        snid: flow.node_snid,
        class: NETWORK_ACTIVITY,
        activity,
        message: format!(
            "{verdict} flows from {source} to {target}: {} new",
            flow.count
        ),
        json,
    }
}

fn add_period(json: &mut Value, first_ms: i64, last_ms: i64, count: u64) {
    json["start_time"] = json!(clamp_time(first_ms));
    json["end_time"] = json!(clamp_time(last_ms));
    json["count"] = integer(count);
}

/// OCSF's `integer_t` has 32 bits.
fn integer(count: u64) -> Value {
    json!(i32::try_from(count).unwrap_or(i32::MAX))
}

fn alarm(alarm: &Alarm, names: &BatchNames) -> Event {
    let is_open = alarm.acknowledged_by.is_empty();
    let (activity, status, unix_ms) = match is_open {
        true if alarm.first_unix_ms == alarm.last_unix_ms => {
            ((1, "Create"), (1, "New"), alarm.last_unix_ms)
        }
        true => ((2, "Update"), (1, "New"), alarm.last_unix_ms),
        false => ((3, "Close"), (4, "Resolved"), alarm.acknowledged_unix_ms),
    };
    let mut json = json!({
        "is_alert": is_open,
        "status_id": status.0,
        "status": status.1,
        "comment": alarm.comment,
        "finding_info": {
            "uid": if alarm.id.is_empty() { "unknown" } else { &alarm.id },
            "title": alarm.kind,
            "desc": alarm.summary,
        },
        "unmapped": {
            "scid": (alarm.scid != 0).then_some(alarm.scid),
            "zone": zone_of(alarm, names),
            "address": alarm.address,
            "authenticated": alarm.authenticated,
            "submitted_by": alarm.submitted_by,
            "acknowledged_by": alarm.acknowledged_by,
        },
    });
    add_period(
        &mut json,
        alarm.first_unix_ms,
        alarm.last_unix_ms,
        alarm.count,
    );
    Event {
        code: "alarm",
        unix_ms,
        severity: Severity::of(alarm),
        snid: alarm.snid,
        class: DETECTION_FINDING,
        activity,
        message: format!("{}: {}", alarm.kind, alarm.summary),
        json,
    }
}

/// The zone that an alarm is about.
pub(super) fn zone_of(alarm: &Alarm, names: &BatchNames) -> Option<String> {
    (alarm.scid != 0).then(|| names.policy(0).spell_context(alarm.scid))
}

fn journal_entry(entry: &Entry, line: &Line) -> Event {
    let act = &entry.act;
    let (status, severity) = match entry.refused {
        None => ((1, "Success"), Severity::Informational),
        Some(_) => ((2, "Failure"), Severity::Low),
    };
    let mut message = act.does.clone();
    if !act.by.is_empty() {
        let _ = write!(message, " by {}", act.by);
    }
    if let Some(reason) = &entry.refused {
        let _ = write!(message, " was refused: {reason}");
    }
    Event {
        code: "journal",
        unix_ms: act.unix_ms,
        severity,
        snid: 0,
        class: BASE_EVENT,
        activity: (OTHER_ACTIVITY, "Administration"),
        message,
        json: json!({
            "actor": {"user": {"name": act.by, "uid": act.key}},
            "status_id": status.0,
            "status": status.1,
            "status_detail": entry.refused,
            "raw_data": line.text,
            "unmapped": {
                "number": line.number,
                "action": act.does,
                "arguments": act.with,
                "address": act.from,
            },
        }),
    }
}

fn loss(count: u64, what: &str, cause: &str, snid: u32, unix_ms: i64) -> Event {
    Event {
        code: "loss",
        unix_ms,
        severity: Severity::Medium,
        snid,
        class: BASE_EVENT,
        activity: (OTHER_ACTIVITY, "Loss"),
        message: format!("lost {what}: {count} ({cause})"),
        json: json!({"status_detail": cause, "unmapped": {"lost": {what: count}}}),
    }
}

/// Removes the attributes that are null, empty strings or empty objects.
pub(super) fn prune(value: &mut Value) {
    if let Value::Object(attributes) = value {
        attributes.retain(|_, value| {
            prune(value);
            !(value.is_null() || value == "" || value.as_object().is_some_and(|it| it.is_empty()))
        });
    }
}
