//! What belongs to a zone without a rule.

use super::{
    CONFINED, DB, DEFAULT, LEGACY, WEB, ZONES, attempt, confine, install_policy, python, zones_with,
};
use dsi_harness::cluster::Cluster;
use dsi_harness::images::{GUEST_MODULE, GUEST_NEXT_MODULE};
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;

/// All zones run as root, so only DSI keeps them apart. /var/tmp is on a disk, whose inodes the kernel drops.
pub fn files(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    node.sh("mkdir -m 1777 /srv/tmp && mount --bind /srv/tmp /var/tmp")?
        .ok()?;
    for place in ["/tmp", "/var/tmp", "/dev/shm"] {
        let run = |zone, lines: &str| {
            attempt(node, zone, &lines.replace(": ", &format!(": cd {place}; ")))
        };
        run(
            DEFAULT,
            "ok: echo x >script && mkdir build && mkdir -m 1777 public",
        )?;
        run(LEGACY, "ok: echo x >of-legacy")?;
        run(
            WEB,
            "ok: echo x >a && mkdir -m 1777 d && echo x >d/b && echo x >public/c && mv a e && ln e a",
        )?;
        node.sh("sync && echo 3 >/proc/sys/vm/drop_caches")?.ok()?;
        for zone in [DB, LEGACY] {
            run(
                zone,
                "
                denied: cat a
                denied: echo x >>public/c
                denied: ls d
                denied: echo x >d/new
                denied: rm a
                ok: ls && echo x >own && rm own",
            )?;
        }
        run(WEB, "
            denied: echo x >>script
            denied: echo x >build/Makefile
            denied: mv a script
            denied: chmod 777 public
            denied: cat of-legacy
            ok: cat script a d/b && mv d /srv/web/from-shared && mv /srv/web/from-shared d && cat d/b && rm -r d e")?;
        run(DEFAULT, "ok: cat a && rm a")?;
        run(DB, "ok: echo x >a && cat a")?;
    }
    let open = zones_with(DB, r#"<files write="/tmp/public"/>"#);
    attempt(
        install_policy(cluster, CONFINED, &open)?,
        DB,
        "ok: echo x >>/tmp/public/c",
    )
}

/// Python that opens one object of each kind, with `flags` for creating them.
fn ipc_calls(flags: u32) -> [String; 4] {
    let queue_flags = if flags == 0 { 0 } else { 0o100 };
    [
        format!("call(c.shmget(4711, 4096, {flags} | 0o600))"),
        format!("call(c.semget(4711, 1, {flags} | 0o600))"),
        format!("call(c.msgget(4711, {flags} | 0o600))"),
        format!(r#"call(c.mq_open(b"/queue", {queue_flags}, 0o600, None))"#),
    ]
}

const IPC_CREAT: u32 = 0o1000;

pub fn ipc(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    attempt(
        node,
        WEB,
        &format!("ok: {}", python(&ipc_calls(IPC_CREAT).join("; "))),
    )?;
    let use_all = format!("ok: {}", python(&ipc_calls(0).join("; ")));
    let id = |kind: &str| {
        format!(r#"int(open("/proc/sysvipc/{kind}").read().split("\n")[1].split()[1])"#)
    };
    let by_id = [
        format!(
            "c.shmat.restype = ctypes.c_long; call(c.shmat({}, None, 0))",
            id("shm")
        ),
        format!("call(c.shmctl({}, 0, None))", id("shm")),
        format!("call(c.semctl({}, 0, 0))", id("sem")),
        format!("call(c.msgctl({}, 0, None))", id("msg")),
        r#"call(c.mq_unlink(b"/queue"))"#.to_owned(),
    ];
    let denied = |call: &String| format!("denied: {}\n", python(call));
    attempt(
        node,
        DB,
        &ipc_calls(0)
            .iter()
            .chain(&by_id)
            .map(denied)
            .collect::<String>(),
    )?;
    attempt(node, LEGACY, &denied(&ipc_calls(0)[0]))?;
    attempt(node, WEB, &use_all)?;
    install_policy(
        cluster,
        CONFINED,
        &zones_with(DB, r#"<files write="/dev/shm /dev/mqueue"/>"#),
    )?;
    attempt(node, DB, &use_all)?;
    attempt(node, WEB, &format!("ok: {}", python(&by_id.join("; "))))
}

/// A service that is confined while it runs keeps what it has created before.
pub fn older(cluster: &mut Cluster) -> TestResult {
    let node = install_policy(cluster, super::OPEN, ZONES)?;
    node.sh(
        "cd /dev/shm && touch older older-of-root && chmod 666 older-of-root && chown 33 older",
    )?
    .ok()?;
    confine(cluster)?;
    let append =
        |user: u32, file: &str| format!("setpriv --reuid {user} sh -c 'echo x >>/dev/shm/{file}'");
    attempt(
        node,
        WEB,
        &format!(
            "denied: {}\ndenied: {}\nok: {}",
            append(0, "older-of-root"),
            append(33, "older-of-root"),
            append(33, "older")
        ),
    )?;
    attempt(node, DB, &format!("denied: {}", append(33, "older")))
}

/// An overlay of two file systems numbers its directories by a counter, and its other files as their layers do.
pub fn overlay_numbers(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    node.sh("mkdir -p /mnt/lower /mnt/upper && mount -t tmpfs none /mnt/lower && mount -t tmpfs none /mnt/upper &&
             cd /mnt/upper && mkdir -m 1777 files && mkdir work &&
             mount -t overlay -o xino=off,lowerdir=/mnt/lower,upperdir=files,workdir=work none /var/tmp &&
             cd /var/tmp && umount /mnt/upper /mnt/lower && touch $(seq -f file%g 30)")?
        .ok()?;
    attempt(
        node,
        WEB,
        "
        ok: cd /var/tmp && mkdir $(seq -f own%g 30) && touch $(seq -f own%g/file 30)
        denied: echo x >/var/tmp/file10",
    )?;
    node.sh("umount /var/tmp")?.ok().map(drop)
}

/// Makes two containers' mounts as Docker does, unless they exist, and the script `/run/runtime`, which runs a command in the
/// first. The user 910 selects the zone `web`.
pub fn make_containers(node: &Node) -> TestResult {
    node.sh("test ! -e /run/runtime || exit 0
             mkdir -p /srv/docker /var/lib/docker && mount --bind /srv/docker /var/lib/docker && cd /var/lib/docker &&
             mkdir -p image/data image/host image/logs image/unlisted && cp /bin/busybox image/ && ln -s busybox image/sh && chmod -R a+rwX image &&
             for name in own other; do
               mkdir -p overlay2/$name/diff overlay2/$name/work overlay2/$name/merged volumes/$name/_data && touch volumes/$name/_data/file &&
               mount -t overlay -o lowerdir=image,upperdir=overlay2/$name/diff,workdir=overlay2/$name/work none overlay2/$name/merged || exit
             done && chmod a+rwx overlay2/*/merged && chmod -R a+rwX volumes && install -d -m 777 /srv/log/container /srv/unlisted")?
        .ok()?;
    node.write(
        "/run/runtime",
        r#"cd /var/lib/docker/overlay2/own/merged && mount --bind ../../../volumes/own/_data data && mount --rbind / host &&
           mount --bind /srv/log/container logs && mount --bind /srv/unlisted unlisted && mount --rbind . . && cd "$PWD" && mount --move . / &&
           exec chroot --userspec=910:910 . /sh -c "$1""#,
    )
}

pub fn containers(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    make_containers(node)?;
    let run = |script: &str| format!("unshare --mount sh /run/runtime '{script}'");
    let other = "/host/var/lib/docker";
    let lines = [
        format!(
            "ok: {}",
            run(
                "echo x >/new && echo x >>/data/file && echo x >/logs/a && /busybox cat /host/etc/passwd"
            )
        ),
        format!("denied: {}", run("echo x >/unlisted/a")),
        format!(
            "denied: {}",
            run(&format!("/busybox cat {other}/volumes/other/_data/file"))
        ),
        format!(
            "denied: {}",
            run(&format!("echo x >{other}/overlay2/other/merged/new"))
        ),
    ];
    attempt(node, DEFAULT, &lines.join("\n"))?;
    attempt(
        node,
        DB,
        "
        denied: cat /var/lib/docker/volumes/own/_data/file
        denied: cat /var/lib/docker/overlay2/own/merged/new",
    )
}

pub fn replacement(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    let (create, open) = (
        python(&ipc_calls(IPC_CREAT).join("; ")),
        python(&ipc_calls(0)[0]),
    );
    attempt(node, WEB, &format!("ok: echo x >/tmp/kept && {create}"))?;
    node.sh(&format!(
        "insmod {GUEST_NEXT_MODULE} && rmmod dsm && insmod {GUEST_MODULE} && rmmod dsm_next"
    ))?
    .ok()?;
    node.sh("mount -t tmpfs none /srv/web/bin")?.ok()?;
    attempt(
        node,
        DB,
        &format!("denied: cat /tmp/kept\ndenied: {open}\ndenied: ls web/bin"),
    )?;
    attempt(
        node,
        WEB,
        &format!("ok: echo x >>/tmp/kept\nok: {open}\nok: ls web/bin"),
    )
}
