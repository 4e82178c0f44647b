//! What the tools say about symbolic links, and the manual's backup zone.

use super::{DENIED, attempt, confine, in_unit, poll, run};
use crate::suites::services::denials::since;
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

pub fn reported(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    run(
        node,
        "useradd deploy; mkdir -p /srv/shop/releases/1/var /srv/shop/releases/2/var /srv/db/var
         ln -s releases/1 /srv/shop/current; chown -hR deploy /srv/shop",
    )?;
    let files = [r#"private="/srv/shop/current/var""#, r#"private="/srv/db""#];
    confine(cluster, files, "")?;
    let deploy = |target: &str| {
        let swap = format!("ln -s {target} next; mv -T next current");
        run(
            node,
            &format!("cd /srv/shop; runuser -u deploy -- sh -ec '{swap}'"),
        )
    };
    deploy("releases/2")?;
    in_unit(node, "web", "", "echo x >/srv/shop/current/var/file")?.ok()?;
    deploy("/srv/db")?;
    in_unit(node, "web", "", "ls /srv/shop/current/var")?.says(DENIED)?;
    in_unit(node, "db", "", "cat /srv/shop/releases/2/var/file")?.says(DENIED)?;
    for tool in ["dsictl status", "dsictl doctor", "dsictl alarms"] {
        let report = poll(node, tool, "/srv/shop/releases/2/var")?;
        report.says("list the real path")?;
    }
    deploy("releases/1")?;
    poll(
        node,
        "dsictl status | grep -q /srv/shop || echo cleared",
        "cleared",
    )
    .map(drop)
}

pub fn inside(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    run(
        node,
        "mkdir -p /var/lib/shop /etc/shop /srv/wal; echo setting >/etc/shop/conf
         ln -s /etc/shop /var/lib/shop/conf; ln -s /srv/wal /var/lib/shop/wal",
    )?;
    confine(cluster, [r#"private="/var/lib/shop""#, ""], "")?;
    let read = "cat /var/lib/shop/conf/conf";
    run(
        node,
        &format!("{read}; tar -hcf /tmp/shop.tar /var/lib/shop"),
    )?;
    in_unit(node, "job", "", read)?.says("setting")?;
    attempt(node, "dsictl doctor")?.says("/srv/wal")?;
    node.write(
        "/etc/systemd/system/shop.service",
        "[Service]\nType=oneshot\nStateDirectory=shop\nExecStart=/usr/bin/true\n",
    )?;
    let infer = "systemctl daemon-reload; dsictl policy infer --unit shop.service";
    let inferred = run(node, infer)?;
    inferred
        .says(r#"<workload unit="shop.service"/>"#)?
        .says("/srv/wal")
        .map(drop)
}

pub fn backup(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster, [r#"read="/home" private="/home/backup""#, ""], "")?;
    run(
        node,
        "useradd --create-home anne; cd /home/anne; mkdir .ssh ../backup; touch .ssh/config; ln -s /etc/motd link
         install -m 2755 -g staff /usr/bin/id tool; cp -a /home/anne /home/backup/older",
    )?;
    let mark = node.kernel_mark();
    let copy = "rsync -aHAX /home/anne /home/backup/";
    in_unit(
        node,
        "web",
        "",
        &format!("{copy}; {copy}; rm -r /home/backup/older"),
    )?
    .ok()?;
    let denials = since(node, mark);
    check!(denials.is_empty(), "{denials:#?}");
    let differences = "rsync -ani --delete /home/anne /home/backup/; ls /home/backup";
    check_eq!(run(node, differences)?.stdout, "anne\n", "the differences");
    let as_anne = |top: &str| attempt(node, &format!("runuser -u anne -- {top}/anne/tool"));
    as_anne("/home")?.says("staff")?;
    as_anne("/home/backup")?.says(DENIED).map(drop)
}
