//! Sends the tests' JSON requests to the module's netlink family, using the manager's client. Requests and responses
//! have the same format as those of `guest/ynl-do`, which takes seconds to start in an emulated guest.
//!
//! This code runs in guests. It must not encode messages itself, and must distinguish a request that the kernel
//! rejected from one that was never sent.

mod records;

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use dsi_netlink::{
    ContainerQuestions, Netlink, NetlinkError, NodeEntry, Phase, Status, TaskEntry, TxKey,
};
use ipnet::IpNet;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::protocol::{Bytes, Ended};

/// Exit code when the kernel has refused a request.
const REFUSED: i32 = 1;
/// Exit code when a request is none, or the module cannot be asked.
const NOT_ASKED: i32 = 2;

/// Carries out requests, `["operation", {attributes}]` or `["operation", {attributes}, "dump"]`. A value `hex:00ff` is
/// bytes. Ends as a program would: with one line of JSON for each answer, and exit code 1 and the kernel's words at the
/// first refusal. With `all` it goes on instead, and answers `{"refused": the kernel's words}`.
pub fn run(requests: &[Value], all: bool) -> Ended {
    let mut answers = String::new();
    let result = answer_all(requests, all, &mut answers);
    let code = match &result {
        Ok(()) => 0,
        Err(Error::Module(error)) if is_refusal(error) => REFUSED,
        Err(_) => NOT_ASKED,
    };
    let said = result.err().map(|error| format!("{error}\n"));
    Ended {
        code: Some(code),
        stdout: Bytes(answers.into_bytes()),
        stderr: Bytes(said.unwrap_or_default().into_bytes()),
        ..Ended::default()
    }
}

fn answer_all(requests: &[Value], all: bool, answers: &mut String) -> Result<(), Error> {
    let mut module = Netlink::open()?;
    for request in requests {
        let answer = match answer(&mut module, request) {
            Err(Error::Module(error)) if all && is_refusal(&error) => {
                json!({"refused": error.to_string()})
            }
            answer => answer?,
        };
        answers.push_str(&format!("{answer}\n"));
    }
    Ok(())
}

/// Whether it was the kernel that said no.
fn is_refusal(error: &NetlinkError) -> bool {
    matches!(
        error,
        NetlinkError::Refused { .. } | NetlinkError::Permission { .. }
    )
}

#[derive(Debug)]
enum Error {
    Module(NetlinkError),
    /// What is wrong with a request.
    Request(String),
}

impl From<NetlinkError> for Error {
    fn from(error: NetlinkError) -> Self {
        Self::Module(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Module(error) => error.fmt(f),
            Self::Request(detail) => write!(f, "not a request: {detail}"),
        }
    }
}

/// Bytes, written `hex:00ff`.
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Hex(Vec<u8>);

impl TryFrom<String> for Hex {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let bytes = text.strip_prefix("hex:").and_then(|digits| {
            (0..digits.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok())
                .collect()
        });
        bytes
            .map(Self)
            .ok_or_else(|| format!("'{text}' is not hex:, followed by two digits a byte"))
    }
}

impl Hex {
    fn array(&self) -> Result<&[u8; 16], Error> {
        let array = self.0.as_slice().try_into();
        array.map_err(|_| Error::Request(format!("{} bytes where 16 are due", self.0.len())))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Config {
    snid: Option<u32>,
    cluster: Option<Hex>,
    anchor: Option<Hex>,
    phase: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Signed {
    data: Hex,
    signature: Hex,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Node {
    snid: u32,
    address: Option<Vec<IpAddr>>,
    key_epoch: Option<u32>,
    tx_key: Option<Hex>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Key {
    epoch: u32,
    secret: Option<Hex>,
    active: u8,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Networks {
    snid: Option<u32>,
    networks: Vec<IpNet>,
    #[serde(default)]
    unlisted: Vec<IpAddr>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Transport {
    label_option: u8,
    probing: u8,
    #[serde(default)]
    verified: Vec<u16>,
    #[serde(default)]
    unverified: Vec<u16>,
}

/// The process is always named: the caller may be the agent.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Task {
    pid: u32,
    scid: Option<u32>,
}

/// For whichever question comes next.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct ContainerAnswer {
    policy_version: u64,
    scid: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Nothing {}

fn answer(module: &mut Netlink, request: &Value) -> Result<Value, Error> {
    let (operation, attributes) = (request[0].as_str().unwrap_or_default(), &request[1]);
    match (operation, request[2].as_str()) {
        ("status-get", None) => {
            let Nothing {} = read(attributes)?;
            let status = module.status()?;
            let mut told = of_status(&status);
            if status.is_whole {
                told["lapses"] = module
                    .lapses()?
                    .iter()
                    .map(of_lapse)
                    .collect::<String>()
                    .into();
            }
            return Ok(told);
        }
        ("config-set", None) => {
            let config: Config = read(attributes)?;
            let cluster = config.cluster.as_ref().map(Hex::array).transpose()?;
            let anchor = config.anchor.as_ref().map(|der| der.0.as_slice());
            if config.snid.is_some() || cluster.is_some() || anchor.is_some() {
                module.config_set(config.snid, cluster, anchor)?;
            }
            if let Some(name) = config.phase {
                let phase = Phase::ALL.iter().find(|phase| phase.name() == name);
                module.phase_set(*phase.ok_or_else(|| Error::Request(format!("phase {name}")))?)?;
            }
        }
        // Of several messages, as the managers send them.
        ("policy-install", None) => {
            let Signed { data, signature } = read(attributes)?;
            let version = module.policy_install(&data.0, &signature.0)?;
            return Ok(json!({"version": version}));
        }
        ("signers-set", None) => {
            let Signed { data, signature } = read(attributes)?;
            module.signers_set(&data.0, &signature.0)?;
        }
        ("node-set", None) => {
            let node: Node = read(attributes)?;
            let key = match (node.key_epoch, &node.tx_key) {
                (Some(epoch), Some(key)) => Some(TxKey {
                    epoch,
                    key: key.array()?,
                }),
                (None, None) => None,
                _ => return Err(Error::Request("a key without its epoch, or none".into())),
            };
            module.node_set(node.snid, node.address.as_deref(), key)?;
        }
        // Unlike `ynl-do`, this takes networks and addresses as text.
        ("networks-set", None) => {
            let list: Networks = read(attributes)?;
            match list.snid {
                Some(snid) => module.networks_set(snid, &list.networks, &list.unlisted)?,
                None => module.private_networks_set(&list.networks)?,
            }
        }
        ("transport-set", None) => {
            let transport: Transport = read(attributes)?;
            module.paths_set(&transport.verified, true)?;
            module.paths_set(&transport.unverified, false)?;
            module.transport_set(transport.label_option, transport.probing != 0)?;
        }
        ("node-del", None) => {
            let node: Node = read(attributes)?;
            module.node_del(node.snid)?;
        }
        ("batch-begin", None) => module.batch_begin()?,
        ("batch-end", None) => module.batch_end()?,
        ("node-get", Some("dump")) => {
            let Nothing {} = read(attributes)?;
            return Ok(module.node_list()?.iter().map(of_node).collect());
        }
        ("key-set", None) => {
            let key: Key = read(attributes)?;
            let secret = key.secret.as_ref().map(Hex::array).transpose()?;
            module.key_set(key.epoch, secret, key.active != 0)?;
        }
        ("task-get", None) => {
            let task: Task = read(attributes)?;
            return Ok(of_task(&module.task_get(Some(task.pid))?));
        }
        ("task-get", Some("dump")) => {
            let Nothing {} = read(attributes)?;
            return Ok(module.task_list()?.iter().map(of_task).collect());
        }
        ("task-set", None) => {
            let task: Task = read(attributes)?;
            let scid = task.scid.ok_or_else(|| Error::Request("no scid".into()))?;
            module.task_set(Some(task.pid), scid)?;
        }
        ("container-answer", None) => {
            let answer: ContainerAnswer = read(attributes)?;
            let question = ContainerQuestions::open()?.next(Duration::from_secs(50))?;
            let question = question.ok_or_else(|| Error::Request("nothing has asked".into()))?;
            module.answer_container(question.id, answer.policy_version, answer.scid)?;
            return Ok(json!({"pid": question.pid, "cgroup": question.cgroup}));
        }
        ("records-take", Some("dump")) => return Ok(records::take(module)?),
        ("socket-get", Some("dump")) => return Ok(records::sockets(module)?),
        ("levels-set", None) => records::set_levels(module, &read(attributes)?)?,
        ("capture-start", None) => records::capture(&read(attributes)?)?,
        _ => return Err(Error::Request(request.to_string())),
    }
    Ok(Value::Null)
}

fn read<T: DeserializeOwned>(attributes: &Value) -> Result<T, Error> {
    T::deserialize(attributes).map_err(|error| Error::Request(format!("{error}: {attributes}")))
}

fn of_status(status: &Status) -> Value {
    let mut told =
        json!({"module-version": status.module_version, "mode": status.mode.to_string()});
    if !status.is_whole {
        return told;
    }
    let counters = status.counters.iter();
    let counters = counters.map(|counter| json!({"name": counter.name, "value": counter.value}));
    told["policy-version"] = status.policy_version.into();
    told["policy-epoch"] = status.policy_epoch.into();
    told["snid"] = status.snid.into();
    told["key-epoch"] = status.key_epoch.into();
    told["nodes"] = status.nodes.into();
    told["tasks"] = status.tasks.into();
    told["sockets"] = status.sockets.into();
    told["anchor"] = u8::from(status.anchor).into();
    told["hooks"] = status.hooks.as_slice().into();
    told["counter"] = counters.collect();
    told["instance"] = status.instance.into();
    told["phase"] = status.phase.map(Phase::name).into();
    told["signers-version"] = status.signers_version.into();
    told
}

/// Its record in hexadecimal.
fn of_lapse(lapse: &dsi_netlink::Lapse) -> String {
    let record = [&[lapse.cause()][..], &lapse.paths().join(&0), &[0]].concat();
    record.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn of_node(node: &NodeEntry) -> Value {
    json!({"snid": node.snid, "address": node.addresses, "key-epoch": node.key_epoch})
}

fn of_task(task: &TaskEntry) -> Value {
    json!({"pid": task.pid, "scid": task.scid})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_read_whole_or_not_at_all() {
        let node: Node = read(
            &json!({"snid": 2, "address": ["10.77.0.2", "fd77::2"], "key-epoch": 1,
            "tx-key": "hex:000102030405060708090a0b0c0d0eff"}),
        )
        .unwrap();
        assert_eq!(node.address.unwrap().len(), 2);
        assert_eq!(node.tx_key.unwrap().array().unwrap()[15], 0xff);
        for wrong in [
            json!({"snid": 2, "adress": []}),
            json!({"snid": 2, "tx-key": "hex:0"}),
            json!({"snid": 2, "tx-key": "00"}),
            json!({"snid": 2, "address": ["10.77.0"]}),
        ] {
            assert!(read::<Node>(&wrong).is_err(), "{wrong}");
        }
        // Who is not named would be the agent itself.
        assert!(read::<Task>(&json!({"scid": 10})).is_err());
    }

    #[test]
    fn a_refusal_is_told_from_a_module_that_is_not_there() {
        let refused = NetlinkError::Permission {
            operation: "config-set",
            message: None,
        };
        assert!(is_refusal(&refused));
        assert!(!is_refusal(&NetlinkError::ModuleNotLoaded));
    }
}
