//! A client of QEMU's machine protocol (QMP), for saving and restoring guests and for forwarding ports.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::fault::Fault;
use crate::node::{Node, PATIENCE};

const POLL: Duration = Duration::from_millis(20);

/// A connection to the monitor of a node, whose QEMU listens on `monitor` in the node's directory.
pub struct Monitor<'a> {
    node: &'a Node,
    socket: BufReader<UnixStream>,
    deadline: Instant,
}

impl<'a> Monitor<'a> {
    /// Connects as soon as QEMU listens. The deadline applies to all later waits too.
    pub fn connect(node: &'a Node, deadline: Instant) -> Result<Self, Fault> {
        // A socket's path has at most 107 bytes.
        let dir = File::open(node.dir()).map_err(Fault::host("open", node.dir()))?;
        let path = format!("/proc/self/fd/{}/monitor", dir.as_raw_fd());
        let socket = loop {
            node.check_qemu()?;
            match UnixStream::connect(&path) {
                Ok(socket) => break BufReader::new(socket),
                Err(error) if Instant::now() >= deadline => return Err(fault(node, error)),
                Err(_) => std::thread::sleep(POLL),
            }
        };
        let mut monitor = Self {
            node,
            socket,
            deadline,
        };
        monitor.execute("qmp_capabilities", json!({}))?;
        Ok(monitor)
    }

    /// Runs a command and returns its result.
    pub fn execute(&mut self, command: &str, arguments: Value) -> Result<Value, Fault> {
        let request = json!({"execute": command, "arguments": arguments});
        self.exchange(&request).map_err(|error| {
            // QEMU closes the socket before it exits, so its log is all that can explain the error.
            let log = std::fs::read_to_string(self.node.dir().join("qemu.log")).unwrap_or_default();
            fault(self.node, format!("{command}: {error}\n{log}"))
        })
    }

    /// Repeats a query until it reports this status.
    pub fn wait_for(&mut self, query: &str, status: &str) -> Result<(), Fault> {
        loop {
            let answer = self.execute(query, json!({}))?;
            if answer["status"] == status {
                return Ok(());
            }
            if answer["status"] == "failed" || Instant::now() >= self.deadline {
                let detail = format!("{query}: expected {status}, found {answer}");
                return Err(fault(self.node, detail));
            }
            std::thread::sleep(POLL);
        }
    }

    /// Waits until a file exists.
    pub fn wait_for_file(&self, path: &Path) -> Result<(), Fault> {
        while !path.exists() {
            if Instant::now() >= self.deadline {
                return Err(fault(self.node, format!("{} is missing", path.display())));
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    fn exchange(&mut self, request: &Value) -> io::Result<Value> {
        let socket = self.socket.get_mut();
        socket.set_read_timeout(Some(PATIENCE))?;
        socket.write_all(format!("{request}\n").as_bytes())?;
        // The greeting and events have neither key.
        for line in (&mut self.socket).lines() {
            let message: Value = serde_json::from_str(&line?)?;
            if let Some(error) = message.get("error") {
                return Err(io::Error::other(error.to_string()));
            }
            if let Some(result) = message.get("return") {
                return Ok(result.clone());
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

fn fault(node: &Node, detail: impl std::fmt::Display) -> Fault {
    Fault::Qemu {
        node: node.name.clone(),
        detail: format!("monitor: {detail}"),
    }
}
