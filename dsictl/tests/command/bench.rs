// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl bench` on the loopback interface. The QEMU suite `comparison` runs it with the module.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Stdio},
};

use crate::common::{Run, command, dsictl};

struct Server {
    child: Child,
    port: String,
}

impl Server {
    fn start(client: &str) -> Self {
        let mut serve = command(&["bench", "serve", client, "--port", "0"]);
        let mut child = serve.stderr(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stderr.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        let port = line.split_whitespace().last().unwrap().to_owned();
        Self { child, port }
    }

    fn measure(&self, results: &Path, more: &str) -> Run {
        let line = format!(
            "bench run 127.0.0.1 --port {} --duration 20ms {more} --results",
            self.port
        );
        let mut words: Vec<_> = line.split(' ').collect();
        words.push(results.to_str().unwrap());
        dsictl(&words)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn runs_add_up_in_one_file_and_end_their_server() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("results.json");
    let mut server = Server::start("127.0.0.1");
    let first = server.measure(&file, "--rounds 2").ends(0);
    assert!(
        first.stdout.contains("rounds: 2 without DSI, 0 with DSI"),
        "{first:?}"
    );
    assert!(server.child.wait().unwrap().success());

    let server = Server::start("127.0.0.1");
    let results = server.measure(&file, "--rounds 1 --json").ends(0).json();
    let figures = results["without_dsi"].as_object().unwrap();
    assert_eq!(figures.len(), 7);
    for (name, values) in figures {
        let values = values.as_array().unwrap();
        assert_eq!(values.len(), 3);
        assert!(
            name == "udp_lost" || values.iter().all(|it| it.as_f64().unwrap() > 0.0),
            "{results}"
        );
    }

    let ours = fs::read_to_string(&file).unwrap();
    let server = Server::start("127.0.0.1");
    for (content, error) in [
        (
            ours.replace(r#""kernel": ""#, r#""kernel": "0"#),
            "other machines or kernels",
        ),
        (
            ours.replace(r#""format": 1"#, r#""format": 2"#),
            "a later release",
        ),
        ("<DSP/>".to_owned(), "no benchmark results"),
    ] {
        fs::write(&file, &content).unwrap();
        let refused = server.measure(&file, "--rounds 1").ends(1);
        assert!(refused.stderr.contains(error), "{refused:?}");
        assert_eq!(fs::read_to_string(&file).unwrap(), content);
    }
}

#[test]
fn server_ignores_all_but_its_client() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("results.json");
    let refused = Server::start("127.0.0.2")
        .measure(&file, "--rounds 1")
        .ends(1);
    assert!(
        refused.stderr.contains("with this machine's address"),
        "{refused:?}"
    );
    assert!(!file.exists());
}
