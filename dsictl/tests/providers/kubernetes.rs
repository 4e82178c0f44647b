// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A job logs in with the token of a Kubernetes service account.

use std::{fs, process::Command};

use dsi_testing::{Killed, block_until_ok, reserve};

use crate::{
    common::{Run, shows},
    script, site,
};

#[test]
fn service_account() {
    let site = site();
    let programs = Run::from(script("tools/kubernetes").arg("host").output().unwrap())
        .ends(0)
        .stdout;
    let program = |name: &str| Command::new(format!("{}/{name}", programs.trim()));
    let ports = [reserve(), reserve(), reserve()];
    let [api, etcd, peer] = ports.each_ref().map(|it| it.1.port());
    let start = |mut command: Command, line: String| {
        let log = fs::File::create(site.file(&format!("{}.log", line.len()))).unwrap();
        Killed::spawn(
            command
                .args(line.split_whitespace())
                .current_dir(site.file(""))
                .stderr(log),
        )
    };
    fs::write(
        site.file("tokens.csv"),
        "admin,admin,admin,system:masters\n",
    )
    .unwrap();
    let _etcd = start(script("tools/unpack"), format!(
        "etcd --listen-client-urls http://127.0.0.1:{etcd} --advertise-client-urls http://127.0.0.1:{etcd}
         --listen-peer-urls http://127.0.0.1:{peer}"
    ));
    let issuer = "https://kubernetes.default.svc.cluster.local";
    let _api = start(program("kube-apiserver"), format!(
        "--etcd-servers http://127.0.0.1:{etcd} --bind-address 127.0.0.1 --secure-port {api} --advertise-address 192.0.2.1
         --endpoint-reconciler-type none --tls-cert-file tls.crt --tls-private-key-file tls.key --token-auth-file tokens.csv
         --authorization-mode RBAC --service-account-issuer {issuer} --service-account-key-file tls.key
         --service-account-signing-key-file tls.key"
    ));
    let kubectl = |line: &str| {
        let line = format!(
            "--server https://127.0.0.1:{api} --certificate-authority ca.pem --token admin {line}"
        );
        let mut command = program("kubectl");
        command
            .args(line.split(' '))
            .env_clear()
            .env("HOME", site.file(""))
            .current_dir(site.file(""));
        block_until_ok(&line, || {
            let run = Run::from(command.output().unwrap());
            if run.code == 0 {
                Ok(run.stdout)
            } else {
                Err(run)
            }
        })
    };
    kubectl("get --raw /readyz");
    kubectl("create namespace ci");
    for account in ["deploy", "other"] {
        kubectl(&format!("-n ci create serviceaccount {account}"));
    }

    fs::write(site.file("keys.json"), kubectl("get --raw /openid/v1/jwks")).unwrap();
    let settings = format!(
        "issuer = '{issuer}'\naudience = 'dsi'\nkeys = 'keys.json'
         [[grant]]\nroles = ['operate']\nclaims = {{ sub = 'system:serviceaccount:ci:deploy' }}"
    );
    site.set_provider("k8s", &settings).ends(0);
    let log_in =
        |line: &str| site.log_job_in("job", &kubectl(&format!("-n ci create token {line}")));
    shows(&log_in("deploy").ends(5).stderr, &["audience"]);
    shows(
        &log_in("other --audience dsi").ends(5).stderr,
        &["no grant"],
    );
    shows(
        &log_in("deploy --audience dsi").ends(0).stdout,
        &["k8s:system:serviceaccount:ci:deploy"],
    );
    site.user("job", "pool create web --snids 100-199").ends(0);
    shows(
        &site
            .user("job", "login --token-file job.jwt")
            .ends(5)
            .stderr,
        &["already used"],
    );
}
