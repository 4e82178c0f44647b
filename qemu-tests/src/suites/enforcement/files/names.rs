//! The other names by which a file can be reached.

use super::{
    BACKUP, CONFINED, DB, DEFAULT, LEGACY, WEB, ZONES, attempt, confine, install_policy, logged_as,
    python, zones_with,
};
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

pub fn mounts(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    node.sh("cd /srv && mkdir -p /mnt/bound /mnt/merged lib/db/upper lib/db/work web/upper web/work other/upper other/work &&
             cp /bin/busybox . && mount --bind lib/db/base /mnt/bound &&
             mount -t overlay -o lowerdir=lib/db/base:other none /mnt/merged")?
        .ok()?;
    let alone = |script: &str| format!("unshare -Urm sh -ec '{script}'");
    let overlay = |lower: &str, upper: &str, then: &str| {
        alone(&format!(
            "mount -t overlay -o userxattr,lowerdir={lower},upperdir={upper}/upper,workdir={upper}/work none /mnt; {then}"
        ))
    };
    for (zone, own, expected) in [(WEB, "web", "denied"), (DB, "lib/db", "ok")] {
        let routes = [
            "cat /mnt/bound/table".to_owned(),
            "cat /mnt/merged/table".to_owned(),
            format!("ln -s /srv/lib/db/base {own}/via && cat {own}/via/table"),
            "chroot /srv /busybox cat /lib/db/base/table".to_owned(),
            alone(&format!(
                "mount --bind lib/db/base {own}/upper; cat {own}/upper/table"
            )),
            overlay("lib/db/base", own, "cat /mnt/table"),
            overlay("lib/db/base", own, "chmod 600 /mnt/table"),
        ];
        attempt(
            node,
            zone,
            &routes.map(|it| format!("{expected}: {it}\n")).concat(),
        )?;
    }
    let lines = [
        format!(
            "denied: {}",
            alone("mount --bind other web/upper; echo x >web/upper/bound")
        ),
        // The overlay falls back to read-only if it cannot use its work directory.
        format!(
            "ok: ! {} && test ! -e other/upper/job",
            overlay("/etc/cron.d", "other", "echo x >/mnt/job")
        ),
        format!("ok: {}", overlay("other", "web", "echo x >/mnt/copy")),
        format!(
            "ok: {}",
            alone("mount -t tmpfs none /etc/cron.d; echo x >/etc/cron.d/own")
        ),
    ];
    attempt(node, WEB, &lines.join("\n"))?;
    node.sh("umount /mnt/bound /mnt/merged")?.ok().map(drop)
}

pub fn links(cluster: &mut Cluster) -> TestResult {
    let node = install_policy(
        cluster,
        CONFINED,
        &zones_with(WEB, r#"<files write="/srv/lib"/>"#),
    )?;
    let exchange = |first: &str, second: &str| {
        python(&format!(
            r#"call(c.renameat2(-100, b"{first}", -100, b"{second}", 2))"#
        ))
    };
    let (with_data, with_unlisted, within) = (
        exchange("web/a", "lib/db/base/table"),
        exchange("web/a", "other/file"),
        exchange("web/a", "web/b"),
    );
    let above = exchange("web/d", "lib");
    attempt(
        node,
        WEB,
        &format!(
            "
        ok: echo a >web/a && ln web/a web/b && mkdir web/d lib/free
        crossing: ln lib/db/base/table web/table
        crossing: ln other/file web/file
        crossing: ln web/a log/a
        denied: ln web/a other/a
        denied: mv lib/db/base web/
        denied: mv lib/db lib/moved
        denied: mv lib web/d/
        denied: {with_data}
        denied: {with_unlisted}
        denied: {above}
        ok: {within}
        ok: mv web/b log/b && mv lib/free web/d/"
        ),
    )?;
    attempt(
        node,
        LEGACY,
        "
        crossing: ln lib/db/base/table other/table
        denied: mv lib moved
        ok: ln other/file backup/file && mv other moved && mv moved other",
    )
}

/// After the caches are dropped, the kernel does not know the directory of a file that is opened by its handle.
pub fn handles(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    let save = python(
        r#"h = ctypes.create_string_buffer(b"\x80", 136); call(c.name_to_handle_at(-100, b"/srv/lib/db/base/table", h, bytes(4), 0)); open("/run/handle", "wb").write(h)"#,
    );
    let open = |flags: &str| {
        format!(
            r#"f = call(c.open_by_handle_at(os.open("/srv", 0), open("/run/handle", "rb").read(), {flags}))"#
        )
    };
    let (direct, reopened) = (
        python(&open("0")),
        python(&(open("os.O_PATH") + r#"; open(f"/proc/self/fd/{f}")"#)),
    );
    node.sh(&save)?.ok()?;
    for prepare in [
        "cat /srv/lib/db/base/table",
        "sync && echo 2 >/proc/sys/vm/drop_caches",
    ] {
        node.sh(prepare)?.ok()?;
        for zone in [WEB, LEGACY] {
            attempt(node, zone, &format!("denied: {direct}\ndenied: {reopened}"))?;
        }
    }
    attempt(
        node,
        DB,
        &format!("ok: cat lib/db/base/table\ndenied: {direct}"),
    )?;
    // This program may be one for 32 bits, whose system calls have other numbers.
    let native =
        |result| format!("ok: dsi-escape open:handle=/srv,/run/handle | grep -x 'open {result}'");
    attempt(node, DB, &native("EACCES"))?;
    attempt(node, DEFAULT, &format!("ok: {direct}\n{}", native("done")))
}

/// No manager runs in this suite.
pub fn later(cluster: &mut Cluster) -> TestResult {
    let node = install_policy(
        cluster,
        CONFINED,
        &zones_with(
            DB,
            r#"<files private="/opt/later/data /srv/with\x20space"/>"#,
        ),
    )?;
    let mark = node.kernel_mark();
    node.sh("cd /srv && mkdir -p /opt/later lib/db/volume lib/db/bound elsewhere/data 'with space' /mnt/second &&
             mount -t tmpfs none /opt/later && mount -t tmpfs none lib/db/volume && mount -t tmpfs none 'with space' &&
             mount --bind elsewhere/data lib/db/bound && mount --bind lib/db/volume /mnt/second &&
             mkdir /opt/later/data && touch /opt/later/data/a /opt/later/b lib/db/volume/a elsewhere/data/a 'with space/a'")?
        .ok()?;
    let files = [
        "/opt/later/data/a",
        "lib/db/volume/a",
        "/mnt/second/a",
        "elsewhere/data/a",
        "'with space/a'",
    ];
    attempt(
        node,
        LEGACY,
        &files.map(|it| format!("denied: cat {it}\n")).concat(),
    )?;
    attempt(
        node,
        DB,
        &files.map(|it| format!("ok: echo x >>{it}\n")).concat(),
    )?;
    logged_as(
        node,
        mark,
        "/opt/later/data/a",
        "denied",
        &[("tscid", "20")],
    )?;
    attempt(
        node,
        LEGACY,
        "
        ok: cat /opt/later/b
        denied: mv elsewhere moved",
    )?;
    // The next file system gets the device number of the one that was private.
    node.sh("cd /srv && umount /mnt/second lib/db/volume lib/db/bound && mount -t tmpfs none /mnt/second && touch /mnt/second/a")?.ok()?;
    attempt(node, LEGACY, "ok: cat /mnt/second/a elsewhere/data/a")?;
    attempt(node, DB, "denied: echo x >/mnt/second/a")
}

pub fn listed_links(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    node.sh("cd /srv && mkdir -p disk/moved disk/state && touch disk/moved/a && ln -s disk/moved moved && ln -s /etc/cron.d log/planted")?.ok()?;
    install_policy(
        cluster,
        CONFINED,
        &zones_with(
            WEB,
            r#"<files private="/srv/moved" write="/srv/state /srv/spool /srv/log/planted"/>"#,
        ),
    )?;
    attempt(node, DB, "denied: cat disk/moved/a")?;
    attempt(
        node,
        WEB,
        "
        ok: echo x >moved/a
        denied: echo x >log/planted/job
        denied: ln -s /etc/cron.d spool
        denied: ln -s /etc/cron.d log/next && mv -T log/next spool
        denied: rm disk/moved/a && rmdir disk/moved && ln -s /etc/cron.d disk/moved
        ok: mkdir spool",
    )?;
    // As systemd does just before it starts a unit with DynamicUser=.
    let start = "ln -s ../srv/disk/state /srv/state && chown 910 /srv/disk/state && setpriv --reuid 910 touch /srv/state/a";
    node.sh(start)?.ok().map(drop)
}

pub fn planted(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    let mark = node.kernel_mark();
    attempt(node, WEB, "
        ok: mkdir log/sub && echo x >log/real && ln -s /etc/cron.d log/old && ln -s ../../other/file log/sub/up
        ok: ln -s real log/near && ln -s ../real log/sub/back && ln -s /srv/web log/own && ln -s /bin/true log/python
        ok: ln -s . log/here && ln -s here/../other log/winding && ln -s /etc/cron.d /tmp/planted
        ok: cat log/sub/up")?;
    for zone in [DEFAULT, LEGACY] {
        attempt(
            node,
            zone,
            "
            denied: echo x >log/old/job
            denied: cat log/sub/up
            denied: chown 33 log/sub/up
            denied: touch log/winding/job
            ok: cat log/near log/sub/back && log/python && stat -L log/old && readlink log/old",
        )?;
    }
    attempt(
        node,
        DEFAULT,
        "
        denied: echo x >/tmp/planted/job
        ok: ls log/own/ && rm /tmp/planted",
    )?;
    logged_as(
        node,
        mark,
        "/srv/log/old",
        "denied",
        &[("sscid", "2"), ("tscid", "10"), ("perm", "follow")],
    )?;
    attempt(node, BACKUP, "ok: cat log/sub/up")?;
    install_policy(cluster, super::OPEN, ZONES)?;
    attempt(node, DEFAULT, "ok: cat log/sub/up")
}

/// One zone deploys releases with links to a directory that another zone writes too.
pub fn releases(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    let zones = zones_with(DB, r#"<files write="/srv/log/shared/var"/>"#);
    install_policy(cluster, CONFINED, &zones)?;
    attempt(
        node,
        WEB,
        "
        ok: mkdir -p log/shared/var log/releases/1 && ln -s ../../shared/var log/releases/1/var
        ok: ln -s releases/1 log/current && ln -s ../../../lib/db log/releases/1/db",
    )?;
    attempt(node, DB, "ok: echo x >log/shared/var/state")?;
    attempt(
        node,
        DEFAULT,
        "
        ok: cat log/current/var/state
        denied: ls log/current/db/",
    )
}
