//! Real receivers on loopback: Debian's rsyslog and Alertmanager, and an OTLP receiver that protoc generates.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use dsi_testing::{get, reserve, until};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::{TcpSocket, TcpStream};

/// Makes a CA, and certificates for the receivers, for ssd and for a client that rsyslog does not permit.
const CERTIFICATES: &str = r#"umask 077
new() { name=$1; shift; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -out $name.pem -subj /CN=$name "$@"; }
leaf() { new $1 -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=$2; }
new ca
leaf receiver IP:127.0.0.1
leaf client DNS:dsi.example.com
leaf unknown DNS:unknown.example.com
echo 'Bearer test' >token"#;

/// A receiver, or a file that ssd writes itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Syslog,
    Otlp,
    Alertmanager,
    File,
}

impl Kind {
    pub const ALL: [Self; 4] = [Self::Syslog, Self::Otlp, Self::Alertmanager, Self::File];

    /// The exporter's name, and that of its receiver's files.
    pub fn name(self) -> &'static str {
        ["syslog", "otlp", "alerts", "ocsf"][self as usize]
    }
}

/// What a receiver has of one record.
#[derive(Clone, Debug, PartialEq)]
pub struct Received(Value);

impl Received {
    /// An attribute by its dotted OCSF name.
    pub fn get(&self, name: &str) -> &Value {
        let nested = self.0.pointer(&format!("/{}", name.replace('.', "/")));
        nested.unwrap_or(&self.0[format!("ocsf.{name}")])
    }
}

pub struct Receivers {
    directory: TempDir,
    ports: [(TcpSocket, SocketAddr); 4],
    running: Vec<Child>,
}

fn repository(path: &str) -> PathBuf {
    fs::canonicalize(Path::new("..").join(path)).unwrap()
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

impl Receivers {
    pub fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        run(Command::new("sh")
            .args(["-ec", CERTIFICATES])
            .current_dir(&directory));
        Self {
            directory,
            ports: std::array::from_fn(|_| reserve()),
            running: Vec::new(),
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Gives the receivers an ordinary self-signed certificate: marked as a CA, and without a subjectAltName.
    pub fn use_self_signed_certificate(&self) {
        let new = "openssl req -x509 -newkey rsa:2048 -nodes -keyout receiver.key -out receiver.pem -subj /CN=logs";
        run(Command::new("sh")
            .args(["-c", new])
            .current_dir(&self.directory));
    }

    fn address(&self, kind: Kind) -> SocketAddr {
        self.ports[kind as usize].1
    }

    /// The `[[export]]` table for a receiver.
    pub fn table(&self, kind: Kind) -> String {
        let (dir, address) = (self.directory.path().display(), self.address(kind));
        let tls = format!(
            "ca = '{dir}/ca.pem'\ncertificate = '{dir}/client.pem'\nkey = '{dir}/client.key'"
        );
        let settings = match kind {
            Kind::Syslog => {
                format!("kind = 'syslog'\ndestination = '{address}'\n{tls}")
            }
            Kind::Otlp => format!(
                "kind = 'otlp'\ndestination = 'https://{address}'\n{tls}\nauthorization_file = '{dir}/token'"
            ),
            Kind::Alertmanager => {
                format!("kind = 'alertmanager'\ndestination = 'http://{address}'")
            }
            Kind::File => format!("kind = 'file'\ndestination = '{dir}/ocsf.jsonl'"),
        };
        format!("[[export]]\nname = '{}'\n{settings}\n", kind.name())
    }

    /// Starts receivers, and waits until they listen.
    pub async fn start(&mut self, kinds: &[Kind]) {
        let kinds = || kinds.iter().copied().filter(|kind| *kind != Kind::File);
        for kind in kinds() {
            let mut command = match kind {
                Kind::Otlp => self.otlp(),
                Kind::Alertmanager => self.alertmanager(),
                _ => self.rsyslog(),
            };
            let log = fs::File::create(self.path(&format!("{}.stderr", kind.name()))).unwrap();
            command
                .current_dir(&self.directory)
                .stdout(Stdio::null())
                .stderr(log);
            self.running.push(command.spawn().unwrap());
        }
        for address in kinds().map(|kind| self.address(kind)).collect::<Vec<_>>() {
            until("the receiver listens", async || {
                let mut exits = self.running.iter_mut().map(|it| it.try_wait().unwrap());
                assert_eq!(exits.find_map(|exit| exit), None, "a receiver has exited");
                TcpStream::connect(address).await.ok()
            })
            .await;
        }
    }

    /// Kills all receivers. Alertmanager loses its alerts.
    pub fn stop(&mut self) {
        for mut child in self.running.drain(..) {
            let _ = child.kill();
            let _ = child.wait();
        }
        // A receiver may have been killed while writing a line.
        for kind in [Kind::Syslog, Kind::Otlp] {
            let _ = fs::write(
                self.path(&format!("{}.jsonl", kind.name())),
                self.lines(kind).concat(),
            );
        }
    }

    fn unpacked(program: &str) -> Command {
        let script = repository("scripts/tools/unpack");
        run(Command::new(&script).arg(program));
        let mut command = Command::new(script);
        command.arg(program);
        command
    }

    /// rsyslog with the manual's configuration.
    fn rsyslog(&self) -> Command {
        let kind = Kind::Syslog;
        let manual = fs::read_to_string(repository("docs/observe/export.md")).unwrap();
        let (_, example) = manual.split_once("```rsyslog\n").unwrap();
        let (dir, name) = (self.directory.path().to_str().unwrap(), kind.name());
        let listen = format!(
            "address=\"127.0.0.1\" port=\"{}\"",
            self.address(kind).port()
        );
        let config = (example.split("```").next().unwrap())
            .replace("port=\"6514\"", &listen)
            .replace("/etc/rsyslog.d", dir)
            .replace("/var/log/dsi.log", &format!("{dir}/{name}.jsonl"));
        let path = self.path(&format!("{name}.conf"));
        fs::write(&path, config).unwrap();
        let mut command = Self::unpacked("rsyslog");
        command.args(["-n", "-iNONE", "-f"]).arg(path);
        command
    }

    fn alertmanager(&self) -> Command {
        let config = json!({"route": {"receiver": "none"}, "receivers": [{"name": "none"}]});
        fs::write(self.path("alertmanager.yml"), config.to_string()).unwrap();
        let mut command = Self::unpacked("alertmanager");
        command.args(["--config.file=alertmanager.yml", "--storage.path=data"]);
        command.arg("--cluster.listen-address=");
        command.arg(format!(
            "--web.listen-address={}",
            self.address(Kind::Alertmanager)
        ));
        command
    }

    fn otlp(&self) -> Command {
        let protoc = "protoc --python_out=\"$0\" $(find opentelemetry -name '*.proto')";
        let mut generate = Command::new("sh");
        generate.args(["-c", protoc]).arg(self.directory.path());
        run(generate.current_dir(repository("proto")));
        let mut command = Command::new("/usr/bin/python3");
        command.arg(repository("ssd/tests/export/otlp_receiver.py"));
        command.arg(self.address(Kind::Otlp).port().to_string());
        command.env("PYTHONPATH", self.directory.path());
        command
    }

    /// The complete lines that a receiver has written, with those of a rotated file.
    pub fn lines(&self, kind: Kind) -> Vec<String> {
        let files = ["jsonl.1", "jsonl"].map(|end| self.path(&format!("{}.{end}", kind.name())));
        let text = files
            .map(|it| fs::read_to_string(it).unwrap_or_default())
            .concat();
        let lines = text.split_inclusive('\n').filter(|it| it.ends_with('\n'));
        lines.map(str::to_owned).collect()
    }

    pub fn records(&self, kind: Kind) -> Vec<Received> {
        // rsyslog's lines begin with the header.
        let parse = |line: String| Received(line[line.find('{').unwrap()..].parse().unwrap());
        self.lines(kind).into_iter().map(parse).collect()
    }

    /// The alerts that are firing.
    pub async fn alerts(&self) -> Option<Vec<Value>> {
        let response = get(self.address(Kind::Alertmanager), "/api/v2/alerts")
            .await
            .ok()?;
        serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()
    }

    pub fn assert_valid_ocsf(&self) {
        let all = self.path("all.jsonl");
        fs::write(&all, self.lines(Kind::File).concat()).unwrap();
        let validator = repository("ssd/tests/export/validate_ocsf.py");
        run(Command::new("/usr/bin/python3").arg(validator).arg(all));
    }
}

impl Drop for Receivers {
    fn drop(&mut self) {
        self.stop();
        for kind in Kind::ALL.iter().filter(|_| std::thread::panicking()) {
            let log = fs::read_to_string(self.path(&format!("{}.stderr", kind.name())));
            eprintln!("{kind:?}: {}", log.unwrap_or_default());
        }
    }
}
