//! Checks file rules in the module, with shell commands on ext4. The suite `services` confines real services, and `posix`
//! runs pjdfstest in a zone.

mod accounts;
mod backup;
pub mod handover;
mod lapses;
mod machine;
mod mounting;
mod names;
pub mod posix;
mod races;
mod shared;
pub(crate) mod stalls;
mod strict;
pub mod unmounts;

use crate::support::enrol::{enrol, in_zone, load, status, tell, unload};
use crate::support::policies::{Denial, kept};
use crate::support::signer::{Signer, anchor_request, cluster_uuid, install};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, PATIENCE};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};
use dsp_schema::{CompileInput, Defaults, Policy};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "files",
    proves: "a confined zone changes only its own paths, and no zone reads another's, by whichever name",
    nodes: &[NodeSpec::new("munster").disk()],
    needs: &[Need::Module],
    setup,
    tests: tests! {
        "keys-of-dsi-under-an-older-policy-denied-default-ok" => own_directories,
        "change-outside-its-paths-denied-inside-ok" => changes,
        "private-path-of-another-zone-denied-with-a-grant-ok" => private,
        "secrets-of-the-machine-denied-with-a-rule-ok" => secrets,
        "set-id-device-and-ssh-denied-open-zone-ok" => never,
        "permissive-audit-and-staged-ok-enforced-denied" => logged,
        "next-open-after-a-change-denied-open-descriptor-ok" => running,
        "bind-mount-chroot-and-overlay-denied-own-ok" => names::mounts,
        "link-and-rename-between-paths-denied-within-ok" => names::links,
        "handle-denied-name-ok" => names::handles,
        "later-mount-and-later-path-denied-owner-ok" => names::later,
        "open-right-after-a-mount-denied-other-file-ok-without-waiting" => mounting::at_once,
        "open-during-renames-denied-own-ok" => races::renames,
        "strict-read-during-mounts-denied-own-cgroup-ok" => races::cgroup_namespace,
        "link-of-a-zone-on-a-listed-path-denied-of-root-ok" => names::listed_links,
        "planted-link-denied-link-within-its-paths-ok" => names::planted,
        "link-of-a-release-out-of-its-paths-denied-to-shared-data-ok" => names::releases,
        "link-that-a-zone-made-or-borrows-denied-that-of-root-ok" => backup::links,
        "copied-set-id-program-and-device-denied-copying-ok" => backup::set_id_and_devices,
        "set-id-program-in-a-deep-directory-denied-plain-ok" => backup::deep_directory,
        "keys-of-an-account-denied-copy-of-them-ok" => backup::keys,
        "swapped-link-ok-link-to-another-zone-denied" => lapses::swapped,
        "listed-link-that-a-zone-can-have-made-denied-another-ok" => lapses::made_by_a_zone,
        "layer-of-a-private-overlay-denied-owner-ok" => lapses::layers,
        "renamed-or-unmounted-source-denied-owner-ok" => lapses::renamed_and_unmounted,
        "with-a-suspended-volume-private-file-denied-policy-and-service-ok" => stalls::suspended_volume,
        "with-a-blocking-agent-keys-denied-policy-and-service-ok" => stalls::blocking_agent,
        "kernel-file-system-denied-with-a-permission-ok" => machine::kernel_files,
        "device-denied-with-a-rule-ok" => machine::devices,
        "terminal-of-another-denied-own-ok" => machine::terminals,
        "copies-of-secrets-denied-own-credential-ok" => machine::copies_of_secrets,
        "file-of-another-zone-in-a-shared-place-denied-own-ok" => shared::files,
        "ipc-of-another-zone-denied-own-ok" => shared::ipc,
        "file-with-the-number-of-an-own-directory-denied-directory-ok" => shared::overlay_numbers,
        "older-file-of-another-user-denied-own-ok" => shared::older,
        "storage-of-another-container-denied-own-ok" => shared::containers,
        "strict-read-of-an-unlisted-file-denied-public-and-listed-ok" => strict::reads,
        "strict-older-file-of-another-user-denied-own-ok" => strict::older,
        "strict-read-through-a-mount-or-link-denied-public-ok" => strict::mounts,
        "strict-process-of-another-zone-denied-own-ok" => strict::processes,
        "strict-written-code-denied-installed-and-compiled-ok" => strict::code,
        "strict-unlisted-program-denied-upgraded-one-ok" => strict::programs,
        "strict-written-code-of-a-container-denied-its-image-ok" => strict::container,
        "strict-writable-layer-or-btrfs-denied-image-on-another-disk-ok" => strict::images,
        "strict-audit-write-denied-read-and-execute-ok" => strict::audit,
        "file-of-another-account-denied-own-ok" => accounts::files,
        "worker-at-another-accounts-file-or-port-denied-own-ok" => accounts::workers,
        "service-of-another-account-denied-own-ok" => accounts::services,
        "uid-on-the-host-at-a-neighbour-denied-in-a-container-stays-in-default-ok" => accounts::containers,
        "link-into-another-account-or-zone-denied-own-ok" => accounts::links,
        "after-a-replacement-another-zone-denied-creator-ok" => shared::replacement,
        "unload-under-mounts-and-opens-ok" => unloading,
    },
};

const DEFAULT: u32 = 2;
const WEB: u32 = 10;
const DB: u32 = 20;
const BACKUP: u32 = 30;
/// Has `files="open"`.
const LEGACY: u32 = 40;

const CONFINED: &str = r#"mode="enforcing" files="confined""#;
const OPEN: &str = r#"mode="enforcing" files="open""#;
const ZONES: &str = r#"
    <zone name="web" ScID="10"><workload user="910"/><files private="/srv/web" write="/srv/log /srv/run/web.pid" read="/srv/web/bin"/></zone>
    <zone name="db" ScID="20"><files id="data" private="/srv/lib/db"/></zone>
    <zone name="backup" ScID="30"><files read="/srv/lib/db" write="/srv/backup"/></zone>
    <zone name="legacy" ScID="40" files="open"/>"#;

/// Loads the module, and has it trust a new signer.
fn start(cluster: &mut Cluster) -> TestResult {
    load(cluster.node("munster")?, &["log_lines=100000"])?;
    trust(cluster)
}

/// Has the loaded module trust a new signer.
fn trust(cluster: &mut Cluster) -> TestResult {
    let (signer, node) = (
        Signer::new(cluster.dir(), "policy")?,
        cluster.node("munster")?,
    );
    enrol(cluster, &["munster"], 1)?;
    tell(node, &[anchor_request(&signer)?])?.ok()?;
    cluster.kept = Some(Box::new(signer));
    Ok(())
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    node.mount_disk("/srv")?;
    node.sh("cd /srv && mkdir -p web/bin log run lib/db/base backup other /etc/cron.d /etc/dsi/admin /var/lib/dsi/server &&
             echo secret | tee lib/db/base/table other/file web/bin/start /etc/dsi/admin/signer.key /var/lib/dsi/server/ca.key")?
        .ok()?;
    start(cluster)
}

/// Installs a policy with these attributes and elements.
fn install_policy<'a>(
    cluster: &'a Cluster,
    attributes: &str,
    elements: &str,
) -> Result<&'a Node, Failure> {
    install_with(cluster, Defaults::Safe, attributes, elements)
}

fn install_with<'a>(
    cluster: &'a Cluster,
    defaults: Defaults,
    attributes: &str,
    elements: &str,
) -> Result<&'a Node, Failure> {
    let node = cluster.node("munster")?;
    // The file rules must also hold for a zone that may mount in a namespace of its own.
    let is_declared = |zone: &&str| elements.contains(&format!(r#"name="{zone}""#));
    let zones = ["web", "db"].into_iter().filter(is_declared);
    let zones = zones.filter(|_| defaults == Defaults::Safe);
    let rule = |zone| format!(r#"<allow from="{zone}" kernel="user_namespaces autoload"/>"#);
    let namespaces = String::from_iter(zones.map(rule));
    let text = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" unload="permit" encryption="optional" {attributes}>{elements}{namespaces}</DSP>"#
    );
    let document = Policy::parse_with("suite", text.as_bytes(), defaults)
        .map_err(|errors| Failure::new(errors.to_string()))?;
    let input = CompileInput {
        cluster_uuid: cluster_uuid(),
        version: status(node)?["policy-version"].as_u64().unwrap_or_default() + 1,
    };
    let image = document
        .compile(&input)
        .map_err(|error| Failure::new(error.to_string()))?;
    install(node, &image, &kept::<Signer>(cluster)?.sign(&image)?)?.ok()?;
    Ok(node)
}

fn confine(cluster: &Cluster) -> Result<&Node, Failure> {
    install_policy(cluster, CONFINED, ZONES)
}

/// The usual zones, with more elements in that of a ScID.
fn zones_with(zone: u32, elements: &str) -> String {
    ZONES.replace(
        &format!(r#"ScID="{zone}">"#),
        &format!(r#"ScID="{zone}">{elements}"#),
    )
}

/// Runs commands as root in a zone, in `/srv`. Each line is a command after what must come of it: `ok`, `denied`, or
/// `crossing` for the error between two file systems.
fn attempt(node: &Node, zone: u32, lines: &str) -> TestResult {
    let cases = lines
        .lines()
        .filter_map(|line| line.trim().split_once(": "));
    let cases: Vec<(&str, &str)> = cases.collect();
    let run =
        |(_, command): &(&str, &str)| format!("said=$( {{ {command}; }} 2>&1 ); echo $? $said\n");
    let script = format!(
        "{{ set -f; cd /srv\n{} }}",
        cases.iter().map(run).collect::<String>()
    );
    // The debug kernel needs minutes for a tree that is thousands of directories deep.
    let command = node.command(&["bash", "-c", &in_zone(zone, &script)]);
    let output = command.timeout(PATIENCE * 10).run()?.ok()?;
    check_eq!(
        output.stdout.lines().count(),
        cases.len(),
        "results in {}",
        output.describe()
    );
    let mut wrong = Vec::new();
    for ((expected, command), result) in cases.iter().zip(output.stdout.lines()) {
        let succeeded = result.split(' ').next() == Some("0");
        let is_right = match *expected {
            "ok" => succeeded,
            "denied" => !succeeded && result.contains("Permission denied"),
            "crossing" => !succeeded && result.contains("cross-device"),
            _ => false,
        };
        if !is_right {
            wrong.push(format!(
                "zone {zone}, expected {expected}: {command}: {result}"
            ));
        }
    }
    check!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

/// A command that runs Python statements, and reports an error as the C library words it. `call` raises one.
fn python(statements: &str) -> String {
    format!(
        r#"python3 -ISc 'exec("import os, ctypes\nc = ctypes.CDLL(None, use_errno=True)\ndef call(r):\n if r < 0: raise OSError(os.strerror(ctypes.get_errno()))\n return r"); {statements}'"#
    )
}

/// Waits for the log line of a file, and checks some of its fields.
fn logged_as(
    node: &Node,
    mark: u64,
    path: &str,
    verdict: &str,
    fields: &[(&str, &str)],
) -> TestResult {
    let line = node.wait_kernel_line(mark, &format!(" class=file path={path} "))?;
    let head = line.split_once("dsm: ").map_or("", |(_, head)| head);
    check!(head.starts_with(verdict), "not {verdict}: {line}");
    let denial = Denial::wait(node, mark, head)?;
    fields
        .iter()
        .try_for_each(|(name, value)| denial.says(name, value))
}

fn own_directories(cluster: &mut Cluster) -> TestResult {
    let older = r#"<zone name="web" ScID="10"/><zone name="backup" ScID="30"/>"#;
    let node = install_policy(cluster, OPEN, older)?;
    let mark = node.kernel_mark();
    attempt(
        node,
        WEB,
        "
        denied: cat /etc/dsi/admin/signer.key
        denied: cat /var/lib/dsi/server/ca.key
        denied: ls /var/lib/dsi
        denied: echo x >/etc/dsi/smd.toml
        denied: chmod 644 /var/lib/dsi/server/ca.key
        denied: mv /var/lib /var/moved
        denied: unshare -Urm sh -c 'mount --rbind /var /mnt && cat /mnt/lib/dsi/server/ca.key'
        ok: cat /etc/shadow && echo x >/etc/cron.d/older && rm /etc/cron.d/older",
    )?;
    let fields = [
        ("sscid", "10"),
        ("tscid", "1"),
        ("perm", "read"),
        ("reason", "denied-by-rule"),
    ];
    logged_as(node, mark, "/etc/dsi/admin/signer.key", "denied", &fields)?;
    attempt(
        node,
        DEFAULT,
        "ok: cat /etc/dsi/admin/signer.key /var/lib/dsi/server/ca.key",
    )?;
    let opened = older.replace(
        r#""30"/>"#,
        r#""30"><files read="/var/lib/dsi /etc"/></zone>"#,
    );
    install_policy(cluster, OPEN, &opened)?;
    attempt(
        node,
        BACKUP,
        "
        ok: cat /var/lib/dsi/server/ca.key
        denied: rm /var/lib/dsi/server/ca.key
        denied: cat /etc/dsi/admin/signer.key",
    )
}

fn changes(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    let mark = node.kernel_mark();
    let truncate = python(r#"os.open("file", os.O_RDONLY | os.O_TRUNC)"#);
    let unnamed = python(r#"os.open(".", os.O_TMPFILE | os.O_WRONLY)"#);
    let flags = python(
        r#"import fcntl; f = os.open("file", 0); fcntl.ioctl(f, 0x40086602, fcntl.ioctl(f, 0x80086601, bytes(8)))"#,
    );
    let socket = python(r#"import socket; socket.socket(socket.AF_UNIX).bind("socket")"#);
    let operations = [
        "echo x >new",
        "echo x >>file",
        &truncate,
        &unnamed,
        &flags,
        &socket,
        "exec 3<file; echo x >/proc/self/fd/3",
        "chmod 600 file",
        "chown 1 file",
        "touch -c file",
        "setfattr -n user.a -v b file",
        "setfattr -x user.old file",
        "mkdir directory",
        "rmdir empty",
        "mkfifo pipe",
        "exec 3<>fifo",
        "ln -s file link",
        "ln file second",
        "mv file renamed",
        "rm gone",
    ];
    for (directory, expected) in [("other", "denied"), ("web", "ok"), ("log", "ok")] {
        let prepare =
            "touch file gone && setfattr -n user.old -v 1 file && mkdir empty && mkfifo fifo";
        node.sh(&format!("cd /srv/{directory} && {prepare}"))?
            .ok()?;
        let lines = operations.map(|it| format!("{expected}: cd {directory}; {it}\n"));
        attempt(node, WEB, &lines.concat())?;
    }
    let fields = [
        ("perm", "write"),
        ("hook", "inode_create"),
        ("reason", "no-permission"),
    ];
    logged_as(node, mark, "/srv/other/new", "denied", &fields)?;
    attempt(
        node,
        WEB,
        "
        ok: cat other/file /etc/passwd && ls other
        ok: echo 1 >run/web.pid && rm run/web.pid
        ok: echo 1 >run/web.pid.7.tmp && mv run/web.pid.7.tmp run/web.pid && ln run/web.pid run/web.pid.7.bak
        denied: echo 1 >run/web.pid.tmp
        denied: echo x >web/bin/start
        denied: mv web/bin web/moved
        denied: echo x >/etc/cron.d/job
        ok: echo x >/dev/null && echo x >/proc/self/fd/1 && head -c1 /dev/urandom >/dev/zero
        ok: socat -u exec:true,pty -
        denied: echo x >/dev/kmsg
        denied: chmod 666 /dev/null",
    )?;
    attempt(node, LEGACY, "ok: echo x >other/legacy")
}

fn private(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    let mark = node.kernel_mark();
    for zone in [WEB, LEGACY] {
        attempt(
            node,
            zone,
            "
            denied: cat lib/db/base/table
            denied: ls lib/db
            denied: echo x >lib/db/new
            denied: rm lib/db/base/table
            ok: ls lib",
        )?;
    }
    logged_as(
        node,
        mark,
        "/srv/lib/db/base/table",
        "denied",
        &[("tscid", "20"), ("reason", "denied-by-rule")],
    )?;
    attempt(
        node,
        BACKUP,
        "
        ok: cp -r lib/db backup/
        denied: echo x >>lib/db/base/table
        denied: ls web",
    )?;
    attempt(node, DB, "ok: cat lib/db/base/table && echo x >lib/db/new")?;
    install_policy(
        cluster,
        CONFINED,
        &zones_with(WEB, r#"<files write="/srv" read="/srv/lib/db/base"/>"#),
    )?;
    attempt(
        node,
        WEB,
        "
        ok: cat lib/db/base/table && echo x >other/by-web
        denied: cat lib/db/new",
    )
}

fn secrets(cluster: &mut Cluster) -> TestResult {
    let node = install_policy(
        cluster,
        CONFINED,
        &zones_with(BACKUP, r#"<files read="/etc/shadow /var/lib"/>"#),
    )?;
    node.sh(
        "mkdir -p /etc/ssh /var/lib/docker/volumes && echo key >/etc/ssh/ssh_host_ed25519_key",
    )?
    .ok()?;
    attempt(
        node,
        WEB,
        "
        denied: cat /etc/shadow
        denied: cat /etc/ssh/ssh_host_ed25519_key
        denied: ls /var/lib/docker/volumes
        ok: ls /etc/ssh",
    )?;
    attempt(
        node,
        BACKUP,
        "
        ok: cat /etc/shadow
        denied: ls /var/lib/docker",
    )?;
    attempt(
        node,
        LEGACY,
        "ok: cat /etc/shadow /etc/ssh/ssh_host_ed25519_key && ls /var/lib/docker",
    )
}

fn never(cluster: &mut Cluster) -> TestResult {
    let node = install_policy(
        cluster,
        CONFINED,
        &zones_with(WEB, r#"<files write="/srv/log/git/.ssh"/>"#),
    )?;
    node.sh(
        "cd /srv/log && mkdir git && install -m 4755 /bin/true of-root && cp -p of-root ../other/",
    )?
    .ok()?;
    let created = python(r#"os.open("created", os.O_CREAT | os.O_WRONLY, 0o4755)"#);
    let unnamed = python(r#"os.open(".", os.O_TMPFILE | os.O_WRONLY, 0o4755)"#);
    // Without CAP_FSETID, the kernel forces the change, so as to drop the set-id bit.
    let truncated = python(r#"os.truncate("../other/of-root", 1)"#);
    let truncated = format!("setpriv --bounding-set -fsetid {truncated}");
    let by_acl = "touch group && chmod 2644 group &&
                  setfattr -n system.posix_acl_access -v 0x0200000001000700ffffffff04000500ffffffff20000500ffffffff group"
        .replace('\n', "");
    let operations = [
        "cp /bin/true program && chmod u+s program",
        "chmod g+s program",
        "setcap cap_setuid+ep program || setfattr -n security.capability -v 0sAQAAAoAAAAAAAAAAAAAAAAAAAAA= program",
        &created,
        &unnamed,
        "echo x >>of-root",
        &truncated,
        &by_acl,
        "mknod disk b 254 0",
        "mknod memory c 1 1",
        "mkdir -p home/.ssh",
        "ln -s git .ssh",
    ];
    for (zone, expected) in [(WEB, "denied"), (LEGACY, "ok")] {
        attempt(
            node,
            zone,
            &operations
                .map(|it| format!("{expected}: cd log; {it}\n"))
                .concat(),
        )?;
    }
    attempt(
        node,
        WEB,
        "
        denied: echo key >log/home/.ssh/authorized_keys
        ok: mkdir log/git/.ssh && echo host >log/git/.ssh/known_hosts
        ok: mkdir -m 2775 log/shared",
    )
}

fn logged(cluster: &mut Cluster) -> TestResult {
    let staged = zones_with(WEB, r#"<files write="/srv/other" stage="audit"/>"#);
    for (name, attributes, zones, reason) in [
        (
            "permissive",
            r#"mode="permissive" files="confined""#,
            ZONES,
            "no-permission",
        ),
        (
            "audit",
            r#"mode="enforcing" files="audit""#,
            ZONES,
            "no-permission",
        ),
        ("staged", CONFINED, &staged, "staged-grant"),
    ] {
        let node = install_policy(cluster, attributes, zones)?;
        let mark = node.kernel_mark();
        attempt(node, WEB, &format!("ok: echo x >'other/{name} file'"))?;
        logged_as(
            node,
            mark,
            &format!(r"/srv/other/{name}\x20file"),
            "would-deny",
            &[("reason", reason)],
        )?;
        let private = if name == "permissive" { "ok" } else { "denied" };
        attempt(node, WEB, &format!("{private}: cat lib/db/base/table"))?;
    }
    let expired = zones_with(
        WEB,
        r#"<files write="/srv/other" until="2020-01-01T00:00:00Z"/>"#,
    );
    attempt(
        install_policy(cluster, CONFINED, &expired)?,
        WEB,
        "denied: echo x >other/late",
    )
}

fn running(cluster: &mut Cluster) -> TestResult {
    let node = install_policy(
        cluster,
        CONFINED,
        &zones_with(WEB, r#"<files write="/srv/other"/>"#),
    )?;
    let script =
        "exec 3>/srv/other/kept && echo opened && until [ -e /run/changed ]; do sleep 0.2; done &&
                  echo first >&3 && { echo second >>/srv/other/kept || echo refused; }";
    let process = node.spawn("writer", &["sh", "-c", &in_zone(WEB, script)])?;
    process.wait_line("opened")?;
    confine(cluster)?.write("/run/changed", "")?;
    process.wait_line("refused")?;
    node.sh("cat /srv/other/kept")?
        .says("first")?
        .says_not("second")
        .map(drop)
}

/// It unloads the module, so it is the last test.
fn unloading(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    let mounting = "mkdir /srv/lib/db/busy && while :; do mount -t tmpfs none /srv/lib/db/busy && umount /srv/lib/db/busy && echo round; done";
    let opening = in_zone(
        DB,
        "while :; do mv /srv/lib/db/base /srv/lib/db/b && mv /srv/lib/db/b /srv/lib/db/base && echo round; done",
    );
    let processes = [
        node.spawn("mounting", &["sh", "-c", mounting])?,
        node.spawn("opening", &["sh", "-c", &opening])?,
    ];
    for process in &processes {
        process.wait_line("round")?;
    }
    attempt(node, WEB, &"denied: ls lib/db/busy\n".repeat(20))?;
    unload(node)?;
    for process in &processes {
        check!(process.is_running()?, "{}", process.output()?);
        process.stop()?;
    }
    node.sh("cat /etc/dsi/admin/signer.key")?.ok().map(drop)
}
