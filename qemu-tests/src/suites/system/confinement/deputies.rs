//! What systemd and the name services do for root.

use super::{DENIED, attempt, confine, in_unit, poll, run};
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

const LOOP_CTL_GET_FREE: &str =
    r#"python3 -c 'import fcntl, os; fcntl.ioctl(os.open("/dev/loop-control", 0), 0x4c82)'"#;

pub fn secrets(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster, [r#"read="/dev/loop-control""#, ""], "")?;
    run(
        node,
        "modprobe loop; systemd-run --unit db --service-type exec -p SetCredential=pw:secret sleep infinity",
    )?;
    for script in [
        "cat /run/credentials/db.service/pw",
        "cat /run/systemd/transient/db.service",
        "mkdir /sys/fs/cgroup/new",
        LOOP_CTL_GET_FREE,
    ] {
        in_unit(node, "web", "", script)?.says(DENIED)?;
    }
    run(node, "systemctl stop db")?;
    let own = r#"cat "$CREDENTIALS_DIRECTORY/pw"; echo >/dev/null"#;
    for sandbox in ["", "-p DynamicUser=yes -p PrivateDevices=yes"] {
        let options = format!("-p SetCredential=pw:own {sandbox}");
        in_unit(node, "web", &options, own)?.ok()?.says("own")?;
    }
    confine(cluster, [r#"write="/dev/loop-control""#, ""], "")?;
    in_unit(node, "web", "", LOOP_CTL_GET_FREE)?.ok().map(drop)
}

pub fn main_process(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster, [r#"write="/run/web.pid""#, ""], "")?;
    run(
        node,
        "systemd-run --unit db --service-type exec sleep infinity",
    )?;
    let main = |unit: &str| format!("systemctl show --value --property MainPID {unit}");
    let victim = run(node, &main("db"))?.stdout;
    let notify = r#"printf 'MAINPID=%s\nREADY=1' $pid | socat -u - UNIX-SENDTO:$NOTIFY_SOCKET,shut-none,end-close"#;
    for (options, claim) in [
        (
            "--service-type notify -p NotifyAccess=all",
            format!("({notify}; sleep infinity) & wait"),
        ),
        (
            "--service-type forking -p PIDFile=/run/web.pid",
            "echo $pid >/run/web.pid".to_owned(),
        ),
    ] {
        for (pid, is_own) in [("$!", true), (victim.trim(), false)] {
            let script = format!("sleep infinity & pid={pid}; echo $pid >/tmp/claimed; {claim}");
            node.write("/run/script", script)?;
            // systemd waits for a PID file that it can use.
            let (mark, waits) = (node.kernel_mark(), !is_own && options.contains("PIDFile"));
            let block = if waits { "--no-block" } else { "" };
            run(
                node,
                &format!("systemd-run {block} --collect --unit web {options} sh /run/script"),
            )?;
            if waits {
                node.wait_kernel_line(mark, " perm=main_pid ")?;
            }
            let is_taken = format!(r#"test "$({})" = "$(cat /tmp/claimed)""#, main("web"));
            attempt(node, &is_taken)?.exits_with((!is_own).into())?;
            run(node, "systemctl stop web; rm /tmp/claimed")?;
        }
    }
    // Through a FIFO, the zone could send the number after any check of the file.
    let mark = node.kernel_mark();
    let script = format!(
        "mkfifo /run/web.pid; echo {} >/run/web.pid &",
        victim.trim()
    );
    node.write("/run/script", script)?;
    run(
        node,
        "rm -f /run/web.pid; systemd-run --no-block --collect --unit web --service-type forking -p PIDFile=/run/web.pid sh /run/script",
    )?;
    node.wait_kernel_line(mark, " perm=main_pid ")?;
    run(
        node,
        &format!(
            r#"test "$({})" = 0; systemctl stop web; rm -f /run/web.pid"#,
            main("web")
        ),
    )?;
    run(
        node,
        &format!("kill -0 {}; systemctl stop db", victim.trim()),
    )
    .map(drop)
}

pub fn userdb(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster, ["", r#"read="/etc/shadow""#], "")?;
    run(
        node,
        "useradd --password '$6$thehash' carl; systemctl stop systemd-userdbd.socket systemd-userdbd
         systemd-run --unit dynamic --service-type exec -p DynamicUser=yes sleep infinity",
    )?;
    // Without systemd-userdbd, the C library asks PID 1.
    in_unit(node, "web", "", "getent passwd dynamic")?.says("Dynamic User")?;
    run(node, "systemctl start systemd-userdbd.socket")?;
    let ask = r#"varlinkctl call /run/systemd/userdb/io.systemd.Multiplexer io.systemd.UserDatabase.GetUserRecord \
                   '{"userName": "carl", "service": "io.systemd.Multiplexer"}'"#;
    poll(node, ask, "thehash")?;
    let names = format!("{ask}; setpriv --reuid carl {ask}; getent passwd dynamic");
    let answer = in_unit(node, "web", "", &names)?.ok()?;
    answer
        .says("/home/carl")?
        .says("Dynamic User")?
        .says_not("thehash")?;
    in_unit(node, "db", "", ask)?.says("thehash")?;
    run(
        node,
        "systemctl stop dynamic systemd-userdbd.socket systemd-userdbd",
    )
    .map(drop)
}
