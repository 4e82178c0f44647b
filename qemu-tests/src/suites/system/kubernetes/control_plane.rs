//! A whole control plane with RBAC. It runs on the host's loopback address, because emulation would make it too slow.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use dsi_harness::fault::Failure;
use dsi_harness::images::made_by;

use crate::support::host::{self, Daemon, failure};
use crate::support::policies::until;

/// Each user's token is its name.
const USERS: &str = "admin,admin,1,system:masters
controllers,system:kube-controller-manager,2
scheduler,system:kube-scheduler,3
proxy,system:kube-proxy,4
munster,system:node:munster,5,system:nodes
colby,system:node:colby,6,system:nodes
";

pub struct ControlPlane {
    pub port: u16,
    programs: PathBuf,
    dir: PathBuf,
    daemons: Vec<Daemon>,
}

impl ControlPlane {
    pub fn start(dir: &Path) -> Result<Self, Failure> {
        let (etcd, peers) = (host::free_port()?, host::free_port()?);
        let mut this = Self {
            port: host::free_port()?,
            programs: made_by("tools/kubernetes", &["host"])?,
            dir: dir.join("control-plane"),
            daemons: Vec::new(),
        };
        fs::create_dir_all(&this.dir).map_err(failure)?;
        fs::write(this.dir.join("tokens.csv"), USERS).map_err(failure)?;
        let port = this.port;
        for user in ["admin", "controllers", "scheduler"] {
            let config = format!(
                "{{current-context: c, contexts: [{{name: c, context: {{cluster: c, user: c}}}}], users: [{{name: c, user: {{token: {user}}}}}],
                  clusters: [{{name: c, cluster: {{server: 'https://127.0.0.1:{port}', insecure-skip-tls-verify: true}}}}]}}"
            );
            fs::write(this.dir.join(user), format!("---\n{config}")).map_err(failure)?;
        }
        let keys = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api -keyout api.key -out api.crt";
        host::run(&mut this.command(Path::new("openssl"), keys))?;
        let store = made_by("tools/unpack", &["etcd"])?.join("usr/bin/etcd");
        this.spawn(
            &store,
            &format!(
                "--unsafe-no-fsync --listen-client-urls http://127.0.0.1:{etcd} --advertise-client-urls http://127.0.0.1:{etcd}
                 --listen-peer-urls http://127.0.0.1:{peers}"
            ),
        )?;
        this.spawn(
            &this.programs.join("kube-apiserver"),
            &format!(
                "--etcd-servers http://127.0.0.1:{etcd} --bind-address 127.0.0.1 --secure-port {port} --advertise-address {}
                 --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/12 --allow-privileged
                 --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens.csv
                 --authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction --service-account-issuer test
                 --service-account-key-file api.crt --service-account-signing-key-file api.key",
                host::HOST
            ),
        )?;
        until("the API server", || {
            Ok(this.kubectl("get --raw /readyz").is_ok())
        })?;
        this.spawn(
            &this.programs.join("kube-controller-manager"),
            "--kubeconfig controllers --secure-port 0 --leader-elect=false --use-service-account-credentials
             --service-account-private-key-file api.key --node-monitor-grace-period 1h --node-startup-grace-period 1h",
        )?;
        let options = "--kubeconfig scheduler --secure-port 0 --leader-elect=false";
        this.spawn(&this.programs.join("kube-scheduler"), options)?;
        Ok(this)
    }

    fn command(&self, program: &Path, arguments: &str) -> Command {
        let mut command = Command::new(program);
        command
            .args(arguments.split_whitespace())
            .current_dir(&self.dir);
        command
    }

    fn spawn(&mut self, program: &Path, arguments: &str) -> Result<(), Failure> {
        let log = self.dir.join(program.file_name().unwrap_or_default());
        let daemon = Daemon::start(
            &mut self.command(program, arguments),
            &log.with_extension("log"),
        )?;
        self.daemons.push(daemon);
        Ok(())
    }

    /// Runs kubectl with arguments that need no quotes, and returns what it printed.
    pub fn kubectl(&self, arguments: &str) -> Result<String, Failure> {
        let arguments = format!("--kubeconfig admin --cache-dir cache {arguments}");
        host::run(&mut self.command(&self.programs.join("kubectl"), &arguments))
    }

    pub fn apply(&self, objects: &str) -> Result<(), Failure> {
        fs::write(self.dir.join("objects.yaml"), objects).map_err(failure)?;
        self.kubectl("apply --filename objects.yaml").map(drop)
    }
}
