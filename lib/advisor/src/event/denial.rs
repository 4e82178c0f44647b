// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A denial, parsed from the server's message, a line of JSON (`audit tail --json` or the server's audit file), or a line
//! of the kernel log. Processes choose its strings, so display them only through [`escape_unprintable`].

use dsi_api::v1;
use dsi_engine::{AuditClass, Phase, Reason, ScId, SnId, text::escape_unprintable};
use dsp_schema::analysis::Within;
use serde::{Deserialize, Serialize};

use super::process::Process;

/// A denial, or what permissive mode would have denied. The numeric fields keep the values of the kernel's event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Denial {
    /// The event's ID: `<snid>-<load of dsm>-<serial>`. The middle part differs each time the module is loaded.
    pub id: String,
    /// Nanoseconds since 1970; 0 if unknown.
    pub time_unix_ns: i64,
    /// The name of the node that made the decision.
    #[serde(alias = "node")]
    pub node_name: String,
    /// The SnID of the node that made the decision.
    pub node_snid: u32,
    /// Whether the access was blocked, and not only logged.
    pub enforced: bool,
    /// The name of the denial reason, such as `no-permission`.
    pub reason: String,
    /// The permission class, such as `network` or `socket`.
    pub class: String,
    /// The requested permission, such as `connect`.
    pub permission: String,
    /// The ScID of the subject or sender.
    pub sscid: u32,
    /// The SnID of the subject's or sender's node.
    pub ssnid: u32,
    /// The ScID of the target or receiver.
    pub tscid: u32,
    /// The SnID of the target's or receiver's node.
    pub tsnid: u32,
    /// The IP protocol; empty if no packet or socket is involved.
    pub protocol: String,
    /// The packet's source address.
    pub source_address: String,
    /// The packet's source port.
    pub source_port: u32,
    /// The packet's destination address.
    pub target_address: String,
    /// The packet's destination port.
    pub target_port: u32,
    /// The process in whose context the check ran; 0 if none.
    pub pid: u32,
    /// The command name of the process `pid`.
    pub comm: String,
    /// The number of the deciding rule; 0 if no rule matched.
    pub rule: u32,
    /// The version of the policy that made the decision.
    pub policy_version: u64,
    /// The number of denials before this one that were not reported.
    pub suppressed: u64,
    /// The kernel hook that made the check.
    pub hook: String,
    /// The node's phase at the time of the decision; empty if unknown.
    pub phase: String,
    /// Name of the AF_UNIX socket or of the host outside, or path of the program or file, with `\` and bytes outside of `!` to `~` as `\xNN`; empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The process that acts or sends, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_process: Option<Process>,
    /// The process that owns the receiving socket, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_process: Option<Process>,
}

/// Why a line could not be parsed as a denial.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EventError {
    /// The text is neither a dsm log line nor JSON.
    #[error(
        "not a denial: expected an event id, a dsm line from the kernel log, or a line of `audit tail --json`"
    )]
    Neither,
    /// The line is not JSON, and the caller accepts only events in JSON.
    #[error(
        "expected a line of `audit tail --json`; log lines are not accepted because anyone can forge them"
    )]
    NotJson,
    /// A field of a dsm log line is missing or invalid.
    #[error("missing or invalid field {0}=: the line is truncated or comes from an older dsm")]
    Field(&'static str),
    /// The line is longer than any event.
    #[error("the line is too long to be an event")]
    TooLong,
    /// The JSON is not a valid event.
    #[error("invalid JSON event: {0}")]
    Json(String),
}

impl Denial {
    /// The reason for the denial, if this build knows it.
    pub(crate) fn cause(&self) -> Option<Reason> {
        let named = |reason: &&Reason| reason.name() == self.reason;
        Reason::ALL.iter().find(named).copied()
    }

    /// Whether the access was allowed, in any mode, and is logged only because a staged rule matches it.
    pub(crate) fn is_staged(&self) -> bool {
        matches!(self.cause(), Some(Reason::StagedDeny | Reason::StagedGrant))
    }

    /// The node's phase as text; `None` for the default phase, execution, or an unknown one.
    pub fn odd_phase(&self) -> Option<String> {
        let usual = ["", Phase::Execution.name()].contains(&self.phase.as_str());
        (!usual).then(|| format!("in phase {}", escape_unprintable(&self.phase)))
    }

    /// The zone and node of the subject or sender.
    pub(crate) fn source(&self) -> (ScId, SnId) {
        (ScId(self.sscid), node(self.ssnid))
    }

    /// The zone and node of the target or receiver.
    pub(crate) fn target(&self) -> (ScId, SnId) {
        (ScId(self.tscid), node(self.tsnid))
    }

    /// Whether the decision was made when a packet arrived. The event's `pid` is then unrelated to both ends.
    pub fn is_arrival(&self) -> bool {
        self.hook == "socket_sock_rcv_skb"
    }

    /// Whether the event is about an SCTP association. Those of raw sockets and of older nodes have no ports.
    pub fn is_association(&self) -> bool {
        (&*self.protocol, &*self.permission) == ("sctp", "connect")
            && self.class == "network"
            && self.target_port != 0
    }

    /// Whether a node has denied an SCTP packet before it left for another zone. The event then names `default`, because
    /// only the receiver knows that zone.
    pub(crate) fn lacks_peer_zone(&self) -> bool {
        self.is_association() && self.hook == "local_out" && self.target().0 == ScId::DEFAULT
    }

    /// Whether the event is about a file or a System V object. Its target is then the owner, or 0 if there is none.
    pub fn is_file(&self) -> bool {
        self.class == AuditClass::File.name()
    }

    /// The kind of object that [`Self::path`] names.
    pub fn path_kind(&self) -> &'static str {
        match self.class.as_str() {
            "transition" => "program",
            "network" => "host",
            _ if self.is_file() => "file",
            _ => "socket",
        }
    }

    /// The name that the zone has looked up for the address outside, if its node knows one.
    pub(crate) fn host(&self) -> Option<&str> {
        let is_host = self.class == "network" && dsi_engine::host::is_name(self.path.as_bytes());
        is_host.then_some(&self.path)
    }

    /// What narrows the question about this event.
    pub(crate) fn within(&self) -> Within {
        Within::of_hosts(self.host())
    }

    /// The name of the AF_UNIX socket without its escapes; `None` if it is not UTF-8, or the event is about a file.
    pub(crate) fn socket_path(&self) -> Option<String> {
        let mut parts = self.path.split("\\x");
        let mut bytes = Vec::from(parts.next().filter(|_| !self.is_file())?);
        for part in parts {
            let (digits, rest) = part.split_at_checked(2)?;
            bytes.push(u8::from_str_radix(digits, 16).ok()?);
            bytes.extend(rest.as_bytes());
        }
        String::from_utf8(bytes).ok()
    }

    /// Parses a line of the kernel log or a line of JSON.
    pub fn read(text: &str) -> Result<Self, EventError> {
        match Self::read_json(text) {
            Err(EventError::NotJson) => Self::of_kernel(text.trim()),
            read => read,
        }
    }

    /// Parses a line of JSON, and rejects log lines, which programs other than the kernel can write too.
    pub fn read_json(text: &str) -> Result<Self, EventError> {
        let text = text.trim();
        if !text.starts_with('{') {
            return Err(EventError::NotJson);
        }
        let event: Self =
            serde_json::from_str(text).map_err(|error| EventError::Json(error.to_string()))?;
        match event.reason.is_empty() {
            true => Err(EventError::Json("missing field `reason`".to_owned())),
            false => Ok(event),
        }
    }

    /// Parses a line that dsm wrote to the kernel log, ignoring any prefix that the log added. This does not verify
    /// who wrote the line: that depends on the log that the line comes from.
    fn of_kernel(text: &str) -> Result<Self, EventError> {
        // In the log line, `dsm:` must be a separate word. The first match counts, because a later one may be inside a
        // field's value.
        let (_, words) = text
            .match_indices("dsm: ")
            .find(|(at, _)| *at == 0 || text[..*at].ends_with(' '))
            .map(|(at, name)| text.split_at(at + name.len()))
            .ok_or(EventError::Neither)?;
        let enforced = match words.split_once(" sscid=") {
            Some(("denied", _)) => true,
            Some(("would-deny", _)) => false,
            _ => return Err(EventError::Neither),
        };
        let words = words.split_whitespace();
        let mut event = Self {
            enforced,
            ..Self::default()
        };
        let mut fields = std::collections::BTreeMap::new();
        let mut place: Vec<&str> = Vec::new();
        for word in words.skip(1) {
            match word.split_once('=') {
                Some((name, value)) => drop(fields.entry(name).or_insert(value)),
                None => place.push(word),
            }
        }
        let text = |name: &'static str| {
            let value = fields.get(name).copied();
            value.ok_or(EventError::Field(name))
        };
        fn number<N: std::str::FromStr>(
            name: &'static str,
            value: Result<&str, EventError>,
        ) -> Result<N, EventError> {
            value?.parse().map_err(|_| EventError::Field(name))
        }
        let zone = |name| match text(name)? {
            "outside" => Ok(u32::MAX),
            value => number(name, Ok(value)),
        };
        event.sscid = zone("sscid")?;
        event.tscid = zone("tscid")?;
        event.ssnid = number("ssnid", text("ssnid"))?;
        event.tsnid = number("tsnid", text("tsnid"))?;
        event.permission = text("perm")?.to_owned();
        event.reason = text("reason")?.to_owned();
        event.hook = text("hook")?.to_owned();
        event.pid = number("pid", text("pid"))?;
        event.comm = text("comm")?.to_owned();
        event.rule = number("rule", text("rule"))?;
        event.policy_version = number("policy", text("policy"))?;
        event.class = text("class")?.to_owned();
        event.id = text("id")?.to_owned();
        event.node_snid = number(
            "id",
            event.id.split('-').next().ok_or(EventError::Field("id")),
        )?;
        event.suppressed = match fields.get("suppressed") {
            Some(value) => number("suppressed", Ok(value))?,
            None => 0,
        };
        event.path = text("path").unwrap_or_default().to_owned();
        // The kernel logs the node's phase only if it is not the default, execution.
        let phase = fields.get("phase").copied();
        event.phase = phase.unwrap_or(Phase::Execution.name()).to_owned();
        if let Some(protocol) = place.first() {
            event.protocol = match protocol.strip_prefix("ip-") {
                Some("1") => "icmp".to_owned(),
                Some("132") => "sctp".to_owned(),
                Some(number) => number.to_owned(),
                None => (*protocol).to_owned(),
            };
        }
        if let [_, from, "->", to] = place.as_slice() {
            let end = |text: &str| {
                text.parse::<std::net::SocketAddr>()
                    .map(|at| (at.ip().to_string(), u32::from(at.port())))
                    .map_err(|_| EventError::Field("address"))
            };
            (event.source_address, event.source_port) = end(from)?;
            (event.target_address, event.target_port) = end(to)?;
        }
        Ok(event)
    }
}

fn node(snid: u32) -> SnId {
    SnId::node(snid).unwrap_or(SnId::NONE)
}

impl From<v1::AuditEvent> for Denial {
    fn from(event: v1::AuditEvent) -> Self {
        Self {
            id: event.id,
            time_unix_ns: event.time_unix_ns,
            node_name: event.node_name,
            node_snid: event.node_snid,
            enforced: event.enforced,
            reason: event.reason,
            class: event.class,
            permission: event.permission,
            sscid: event.sscid,
            ssnid: event.ssnid,
            tscid: event.tscid,
            tsnid: event.tsnid,
            protocol: event.protocol,
            source_address: event.source_address,
            source_port: event.source_port,
            target_address: event.target_address,
            target_port: event.target_port,
            pid: event.pid,
            comm: event.comm,
            rule: event.rule,
            policy_version: event.policy_version,
            suppressed: event.suppressed,
            hook: event.hook,
            phase: event.phase,
            path: event.path,
            source_process: event.source_process.map(Process::from),
            target_process: event.target_process.map(Process::from),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = "[   12.345678] dsm: denied sscid=10 ssnid=1 tscid=20 tsnid=2 udp 10.0.0.1:8800 -> 10.0.0.2:9001 \
                        perm=send reason=no-permission hook=socket_sock_rcv_skb pid=0 comm= rule=0 policy=3 \
                        class=network id=2-0badcafe-5 suppressed=4";

    #[test]
    fn kernel_log_line_is_parsed_with_any_prefix() {
        let event = Denial::read(LINE).unwrap();
        assert_eq!(
            event,
            Denial {
                id: "2-0badcafe-5".into(),
                node_snid: 2,
                enforced: true,
                reason: "no-permission".into(),
                class: "network".into(),
                permission: "send".into(),
                sscid: 10,
                ssnid: 1,
                tscid: 20,
                tsnid: 2,
                protocol: "udp".into(),
                source_address: "10.0.0.1".into(),
                source_port: 8800,
                target_address: "10.0.0.2".into(),
                target_port: 9001,
                policy_version: 3,
                suppressed: 4,
                hook: "socket_sock_rcv_skb".into(),
                phase: "execution".into(),
                ..Denial::default()
            }
        );
        let earlier = Denial::read(&format!("{LINE} phase=installation")).unwrap();
        let phase = earlier.odd_phase();
        assert_eq!(phase.as_deref(), Some("in phase installation"));
        assert_eq!(event.odd_phase(), None);
        let unix = Denial::read(&LINE.replace(" id=", r" path=/run/a\x20id=b id=")).unwrap();
        assert_eq!(
            (unix.socket_path().unwrap(), unix.id),
            ("/run/a id=b".to_owned(), event.id)
        );
        let six = LINE
            .replace("10.0.0.1:8800", "[2001:db8::1]:0")
            .replace("10.0.0.2:9001", "[2001:db8::2]:0")
            .replace("udp", "ip-58")
            .replace("denied", "would-deny")
            .replace("sscid=10 ssnid=1", "sscid=outside ssnid=0");
        let event = Denial::read(&six).unwrap();
        assert_eq!(
            (
                event.enforced,
                event.sscid,
                event.protocol.as_str(),
                event.source_address.as_str()
            ),
            (false, u32::MAX, "58", "2001:db8::1")
        );
        let none = LINE.replace(" udp 10.0.0.1:8800 -> 10.0.0.2:9001", "");
        assert_eq!(Denial::read(&none).unwrap().protocol, "");
        let bare = LINE.replace(" 10.0.0.1:8800 -> 10.0.0.2:9001", "");
        let event = Denial::read(&bare).unwrap();
        assert_eq!(
            (event.protocol.as_str(), event.source_address.as_str()),
            ("udp", "")
        );
    }

    #[test]
    fn process_name_cannot_inject_another_field() {
        // The kernel escapes spaces in a process name. An unescaped space could inject a field into the log line, and
        // the first of two fields with the same name would win.
        let line = LINE.replace("comm=", r"comm=x\x20rule=9");
        let event = Denial::read(&line).unwrap();
        assert_eq!((event.rule, event.comm.as_str()), (0, r"x\x20rule=9"));
    }

    #[test]
    fn lines_that_are_not_denials_are_rejected() {
        assert_eq!(
            Denial::read("dsm: loaded, 80 hooks"),
            Err(EventError::Neither)
        );
        for other in [
            LINE.replace("dsm: denied", "denied"),
            LINE.replace("dsm: denied", "somebody: denied"),
            LINE.replace("dsm: denied", "not-dsm: denied"),
            LINE.replace("dsm: denied", "dsm: loaded, dsm: denied"),
        ] {
            assert_eq!(Denial::read(&other), Err(EventError::Neither), "{other}");
        }
        let journal = LINE.replace("[   12.345678]", "Nov 29 15:36:20 munster kernel:");
        assert_eq!(Denial::read(&journal), Denial::read(LINE));
        assert_eq!(Denial::read_json(LINE), Err(EventError::NotJson));
        let cut = LINE.split(" class=").next().unwrap();
        assert_eq!(Denial::read(cut), Err(EventError::Field("class")));
        assert_eq!(
            Denial::read(&LINE.replace("rule=0", "rule=x")),
            Err(EventError::Field("rule"))
        );
        assert!(matches!(Denial::read("{}"), Err(EventError::Json(_))));
    }

    #[test]
    fn json_of_the_server_and_of_the_follower_is_read() {
        let event = Denial::read(LINE).unwrap();
        let json = serde_json::to_string(&event).unwrap();
        assert_eq!(Denial::read(&json).unwrap(), event);
        assert_eq!(Denial::read_json(&json).unwrap(), event);
        let of_the_file = json.replace("\"node_name\"", "\"node\"");
        assert_eq!(Denial::read(&of_the_file).unwrap(), event);
    }
}
