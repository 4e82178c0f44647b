//! File systems on which a file's device and names do not identify it. `shares.sh` exports the directories of `/srv/nfs`.

use super::{DENIED, confine, in_unit, poll, run};
use dsi_harness::cluster::Cluster;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;

/// The zone `owner` writes a file, and the other zone can neither read it nor write beside it.
fn is_private(node: &Node, owner: &str, options: &str, file: &str) -> TestResult {
    let other = if owner == "web" { "db" } else { "web" };
    in_unit(node, owner, options, &format!("echo x >{file}; cat {file}"))?.ok()?;
    let intrude = format!("cat {file} || echo x >{file}.other || echo neither");
    let refused = in_unit(node, other, options, &intrude)?;
    refused.says(DENIED)?.says("neither").map(drop)
}

pub fn exports(cluster: &mut Cluster) -> TestResult {
    let files = [r#"private="/mnt/a""#, r#"private="/mnt/b /mnt/a/db""#];
    let node = confine(cluster, files, "")?;
    run(
        node,
        "mkdir -p /mnt/a /mnt/b /mnt/twin /mnt/inner /srv/nfs/a/db
         mount -o vers=3,mountproto=tcp,nolock munster:/srv/nfs/a/db /mnt/inner
         mount -o vers=3,mountproto=tcp,nolock munster:/srv/nfs/a /mnt/a; mount -o vers=3,mountproto=tcp,nolock munster:/srv/nfs/b /mnt/b
         mount -o vers=4 munster:/srv/nfs/b /mnt/twin",
    )?;
    is_private(node, "web", "-p User=www-data", "/mnt/a/file")?;
    // The kernel joins the trees of two exports when it finds one within the other.
    for file in [
        "/mnt/b/file",
        "/mnt/twin/file",
        "/mnt/inner/file",
        "/mnt/a/db/file",
        "/mnt/inner/file",
    ] {
        is_private(node, "db", "", file)?;
    }
    run(node, "umount /mnt/a /mnt/b /mnt/twin /mnt/inner").map(drop)
}

pub fn below_an_export(cluster: &mut Cluster) -> TestResult {
    let files = [r#"private="/mnt/a/current/var""#, r#"private="/mnt/a/sub""#];
    let node = confine(cluster, files, "")?;
    run(
        node,
        "mkdir -p /mnt/a; cd /srv/nfs/a; mkdir -p 1/var 2/var; ln -sfn 1 current",
    )?;
    for version in ["3,mountproto=tcp,nolock", "4"] {
        let options = format!("vers={version},noac,lookupcache=none");
        run(
            node,
            &format!("mount -o {options} munster:/srv/nfs/a /mnt/a"),
        )?;
        // Each unit triggers the submount in a mount namespace of its own.
        is_private(node, "db", "-p PrivateMounts=yes", "/mnt/a/sub/file")?;
        run(node, "! findmnt /mnt/a/sub")?;
        for release in [2, 1] {
            // On the server, so that no hook sees it.
            run(node, &format!("ln -sfn {release} /srv/nfs/a/current"))?;
            in_unit(node, "web", "", "echo x >/mnt/a/current/var/file")?.ok()?;
            is_private(node, "web", "", &format!("/mnt/a/{release}/var/file"))?;
        }
        run(node, "umount /mnt/a")?;
    }
    Ok(())
}

pub fn automount(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    let units = "/run/systemd/system";
    node.write(
        &format!("{units}/mnt-late.mount"),
        "[Unit]\nRequires=gate.service\nAfter=gate.service\n[Mount]\nWhat=munster:/srv/nfs/b\nWhere=/mnt/late\nType=nfs\nOptions=vers=3,mountproto=tcp,nolock\n",
    )?;
    node.write(
        &format!("{units}/mnt-late.automount"),
        "[Automount]\nWhere=/mnt/late\n",
    )?;
    node.write(
        &format!("{units}/gate.service"),
        "[Service]\nType=oneshot\nExecStart=sh -c 'until [ -e /run/open ]; do sleep 1; done'\n",
    )?;
    run(
        node,
        "systemctl daemon-reload; systemctl start mnt-late.automount",
    )?;
    let waiter = node.spawn("waiter", &["sh", "-c", "ls /mnt/late; echo mounted"])?;
    poll(node, "systemctl is-active gate", "activating")?;
    confine(cluster, ["", r#"private="/mnt/late/db""#], "")?;
    in_unit(node, "web", "", "true")?.ok()?;
    run(node, "mkdir -p /srv/nfs/b/db; touch /run/open")?;
    waiter.wait_line("mounted")?;
    is_private(node, "db", "", "/mnt/late/db/file")?;
    run(node, "systemctl stop mnt-late.automount mnt-late.mount").map(drop)
}

pub fn subvolume(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster, ["", r#"private="/mnt/db""#], "")?;
    run(
        node,
        "truncate -s 120M /home/btrfs; mkfs.btrfs -q /home/btrfs; mkdir -p /mnt/top /mnt/db; mount /home/btrfs /mnt/top
         btrfs subvolume create /mnt/top/@db; mount -o subvol=@db $(findmnt -no SOURCE /mnt/top) /mnt/db; touch /mnt/db/file",
    )?;
    // The unit runs already, and so does not renew the module's view by its start.
    let script =
        "echo waiting; until [ -e /mnt/top/@old ]; do :; done; cat /mnt/db/file || echo refused";
    let start = ["systemd-run", "-qPG", "--unit=web", "sh", "-c", script];
    let reader = node.spawn("reader", &start)?;
    reader.wait_line("waiting")?;
    run(node, "mv /mnt/top/@db /mnt/top/@old")?;
    reader.wait_line("refused")?;
    poll(node, "systemctl is-active web", "inactive")?;
    is_private(node, "db", "", "/mnt/top/@old/file")?;
    run(node, "umount /mnt/db /mnt/top; rm /home/btrfs").map(drop)
}

pub fn mirror(cluster: &mut Cluster) -> TestResult {
    let files = [r#"private="/mnt/view/web""#, r#"private="/home/source/db""#];
    let node = confine(cluster, files, "")?;
    run(
        node,
        "mkdir -p /mnt/view /home/source/web /home/source/db; touch /home/source/db/file /home/source/public; bindfs /home/source /mnt/view",
    )?;
    is_private(node, "web", "", "/mnt/view/web/file")?;
    in_unit(node, "db", "", "cat /home/source/web/file")?.says(DENIED)?;
    in_unit(node, "web", "", "cat /mnt/view/db/file")?.says(DENIED)?;
    in_unit(node, "db", "", "cat /mnt/view/db/file /mnt/view/public")?.ok()?;
    run(node, "umount /mnt/view").map(drop)
}
