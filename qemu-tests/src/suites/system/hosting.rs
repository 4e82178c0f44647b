//! Tests shared hosting under the manual's policy: every way into an account, against every kind of access.
//!
//! munster has the logins and the sites. Both machines run a Redis for each of the customers anna and bert.

use super::services::denials;
use crate::support::machines::{COLBY, MUNSTER, apply, form_cluster, in_parallel, provisioning};
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check_eq, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "hosting",
    proves: "every way into an account reaches the customer's own files and services, and none reaches a neighbour's",
    nodes: &[MUNSTER, COLBY],
    needs: &[Need::Packages, Need::Machine, Need::Programs],
    setup,
    tests: tests! {
        "neighbour-from-every-way-in-denied-own-ok" => ways_in,
        "neighbour-through-ssh-forwarding-denied-own-ok" => forwarding,
        "neighbour-through-sftp-denied-own-ok" => sftp,
        "link-to-a-neighbour-in-nginx-denied-own-ok" => shared_server,
        "ordinary-work-ok" => ordinary_work,
        "new-customer-at-a-neighbour-denied-own-ok" => signup,
    },
};

const POLICY: &str = include_str!("../../../../dsp-schema/examples/hosting.xml");
/// What `reach` prints for anna: reading, writing, and connecting on each node.
const ONLY_ANNAS: &str = "anna yes yes yes yes; bert no no no no;";

fn munster(cluster: &Cluster) -> Result<&Node, Failure> {
    Ok(cluster.node("munster")?)
}

fn run(node: &Node, script: &str) -> Result<Output, Failure> {
    node.run(&["sh", "-ec", script])?.ok()
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = (munster(cluster)?, cluster.node("colby")?);
    let key = "ssh-keygen -q -t ed25519 -N '' -f /opt/key";
    in_parallel(&[
        (
            munster,
            &format!("{key}\n{}", provisioning("customers hosting")),
        ),
        (colby, &format!("{key}\n{}", provisioning("customers"))),
    ])?;
    form_cluster([munster, colby], "munster")?;
    munster.write("/root/policy.xml", POLICY)?;
    apply(munster, "/root/policy.xml")?.says_not("warning")?;
    run(
        munster,
        "systemctl start nginx mariadb php8.4-fpm php@anna php@bert
         mariadb -e \"CREATE DATABASE anna; CREATE TABLE anna.orders (cheese text);
           GRANT ALL ON anna.* TO anna@localhost IDENTIFIED BY 'secret'\"",
    )
    .map(drop)
}

fn ways_in(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    run(
        node,
        "echo '* * * * * reach >cron.new; mv cron.new cron' | ssh anna@localhost crontab -",
    )?;
    let pool = "SCRIPT_FILENAME=/srv/www/anna/reach.php REQUEST_METHOD=GET cgi-fcgi -bind -connect /run/pool.socket";
    let site = "curl -sS -H Host:anna.example localhost/reach.php";
    for way in [
        "ssh anna@localhost reach",
        "su - anna -c reach",
        "setpriv --reuid anna --regid anna --clear-groups reach",
        "systemd-run --quiet --pipe --uid anna reach",
        "ssh anna@localhost 'systemd-run --user --quiet --wait sh -c \"reach >unit\" && cat unit'",
        pool,
        site,
    ] {
        run(node, way)?.says(ONLY_ANNAS)?;
    }
    for worker in [pool, site] {
        run(node, worker)?.says("in PHP: secret of anna\n.")?;
    }
    node.poll(&["cat", "/home/anna/cron"], ONLY_ANNAS)?;
    run(node, "ssh anna@localhost crontab -r").map(drop)
}

fn forwarding(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    for host in ["127.0.0.1", "10.77.0.2"] {
        let ask = |port: u16| {
            node.sh(&format!(
                r"printf 'PING\r\nQUIT\r\n' | ssh -W {host}:{port} anna@localhost"
            ))
        };
        ask(6401)?.says("+PONG")?;
        ask(6402)?.says("forwarding failed")?.says_not("+PONG")?;
    }
    // The listener of a remote forwarding is the account's, so the neighbour cannot reach it.
    let remote = "ssh -o ExitOnForwardFailure=yes -R 7001:127.0.0.1:22 anna@localhost 'nc -z 127.0.0.1 7001 && echo open && exec sleep inf'";
    let session = node.spawn("forwarding", &["sh", "-c", remote])?;
    session.wait_line("open")?;
    node.sh("su bert -c 'nc -z 127.0.0.1 7001'")?
        .exits_with(1)?;
    session.stop()?;
    let database = "ssh -o ExitOnForwardFailure=yes -R 127.0.0.3:80:127.0.0.1:22 -R 3306:127.0.0.1:22 anna@localhost true";
    node.sh(database)?.says("forwarding failed").map(drop)
}

fn sftp(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    for (server, homes) in [
        ("anna@localhost", "/home"),
        ("-s internal anna@localhost", "/home"),
        ("anna@127.0.0.2", ""),
    ] {
        let get = |customer: &str| {
            node.sh(&format!(
                r"printf 'ls {homes}/\nget {homes}/{customer}/secret /root/got\n' | sftp -b - {server} && cat /root/got"
            ))
        };
        get("anna")?.ok()?.says("secret of anna")?;
        get("bert")?.exits_with(1)?.says("Permission denied")?;
    }
    Ok(())
}

fn shared_server(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    run(
        node,
        "su anna -c 'cd /srv/www/anna && ln -s page own && ln -s /srv/www/bert/page file && ln -s .. above &&
           ln -s /proc/self/environ environment && ln -s /usr/share/common-licenses/GPL public'",
    )?;
    let get = |site: &str, path: &str| {
        run(
            node,
            &format!("curl -sS -H Host:{site}.example localhost/{path}"),
        )
    };
    get("anna", "own")?.says("secret of anna")?;
    get("anna", "public")?.says("GNU GENERAL")?;
    for path in ["file", "above/bert/page", "environment"] {
        get("anna", path)?.says("403 Forbidden")?;
        get("bert", "page")?.says("secret of bert")?;
    }
    // A look-up that fails behind a link leaves nothing for the next request.
    run(node, "su anna -c 'ln -s gone /srv/www/anna/missing'")?;
    for _ in 0..5 {
        get("anna", "missing")?.says("404 Not Found")?;
        get("bert", "page")?.says("secret of bert")?;
    }
    get("anna", "orders.php")?.says("orders: 0").map(drop)
}

fn ordinary_work(cluster: &mut Cluster) -> TestResult {
    let marks = cluster.console_marks();
    let node = munster(cluster)?;
    run(
        node,
        "ssh -tt anna@localhost 'stty -echo <$(tty) && echo typed >$(tty)'",
    )?
    .says("typed")?;
    run(
        node,
        "ssh-agent sh -c 'ssh-add /opt/key && ssh -A anna@localhost ssh-add -l'",
    )?
    .says("ED25519")?;
    run(
        node,
        r#"ssh anna@localhost 'set -e; echo host >>.ssh/known_hosts; cp /usr/bin/true program; ./program
           echo "0 0 1 1 * true" | crontab -; EDITOR=edit-crontab crontab -e; crontab -l; crontab -r
           systemd-run --user --unit site sleep inf; systemctl --user restart site; systemctl --user stop site
           pkill -USR2 -o php-fpm; echo Hello. | /usr/sbin/sendmail root'"#,
    )?
    .says("0 0 1 1 * false")?;
    node.poll(&["sh", "-c", "cat /var/mail/*"], "Hello.")?;
    // pkill looks at every process, and a user's systemd probes for BPF, devices and the system bus.
    let probes = [
        " perm=process ",
        " perm=bpf ",
        "/run/udev/",
        "/run/dbus/system_bus_socket",
    ]
    .map(|it| [it]);
    denials::only(cluster, &marks, &probes.each_ref().map(|it| &it[..]))?;
    run(node, "dsictl ps")?.says("customers/2001")?;
    node.sh("dsictl doctor")?.says_not("customers").map(drop)
}

fn signup(cluster: &mut Cluster) -> TestResult {
    let node = munster(cluster)?;
    let version = || run(node, "dsictl policy history").map(|it| it.stdout);
    let before = version()?;
    run(
        node,
        "add-customer carl 2003; ssh carl@localhost 'cat secret; reach'",
    )?
    .says("secret of carl")?
    .says("anna no no no no; bert no no no no;")?;
    check_eq!(
        version()?.lines().count(),
        before.lines().count(),
        "the policies"
    );
    Ok(())
}
