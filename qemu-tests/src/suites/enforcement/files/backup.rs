//! A zone copies whatever it can read into its private path, and the copy gives it nothing.

use super::{
    CONFINED, DEFAULT, LEGACY, WEB, attempt, confine, install_policy, logged_as, python, zones_with,
};
use dsi_harness::cluster::Cluster;
use dsi_harness::images::{GUEST_MODULE, GUEST_NEXT_MODULE};
use dsi_harness::suite::TestResult;

pub fn set_id_and_devices(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    node.sh("cd /srv && mkdir -p other/root web/dated && cd other/root && install -m 4755 /usr/bin/id user && install -m 2755 /usr/bin/id group &&
             cp /usr/bin/id capable && setcap cap_setuid+ep capable && mknod -m 666 kmsg c 1 11 && cp -a user ../../web/of-root && cp -a . ../../web/dated")?
        .ok()?;
    let listing = |top: &str| format!("cd {top}; stat -c '%n %a %t:%T' $(ls); getcap -r .");
    attempt(
        node,
        WEB,
        &format!(
            r#"
        ok: cp -a other/root web/copy && cp -al web/copy web/linked && rm -r web/dated
        ok: test "$({})" = "$({})"
        ok: cp web/copy/user web/changed && chmod u+s web/changed && mv web/linked/user log/moved
        denied: exec 3<web/copy/kmsg
        denied: cp -a other/root/user log/copy"#,
            listing("other/root"),
            listing("web/copy")
        ),
    )?;
    let mark = node.kernel_mark();
    let as_user = |it: &str| format!("setpriv --reuid 33 --regid 33 --clear-groups env {it}");
    let copies = "web/copy/user web/copy/group web/copy/capable web/changed log/moved";
    let denied = copies
        .split(' ')
        .map(|it| format!("denied: {}\n", as_user(it)));
    let denied: String = denied.collect();
    for zone in [WEB, DEFAULT] {
        attempt(node, zone, &denied)?;
    }
    let fields = [("perm", "set_id"), ("tscid", "10")];
    logged_as(node, mark, "/srv/web/copy/user", "denied", &fields)?;
    // The marks are on the disk, and not only in the module.
    node.poll(
        &["getfattr", "-n", "trusted.dsi.zone", "/srv/log/moved"],
        "10",
    )?;
    node.sh("sync && echo 2 >/proc/sys/vm/drop_caches")?.ok()?;
    let (own, restored) = (as_user("web/of-root"), as_user("other/restored"));
    attempt(
        node,
        DEFAULT,
        &format!(
            "{denied}
        denied: exec 3<web/copy/kmsg
        ok: web/copy/user && {own} | grep euid=0
        ok: cp -a web/copy/user other/restored && {restored} | grep euid=0"
        ),
    )
}

/// A zone can move a file deeper than the module follows directories upwards.
pub fn deep_directory(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    let descend =
        |levels: u32, step: &str| format!(r#"[({step}os.chdir("d")) for _ in range({levels})]"#);
    let dig = descend(2100, r#"os.mkdir("d"), "#);
    let plant = python(&format!(
        r#"import shutil; os.chdir("web/inner"); {dig}; [shutil.copy("/usr/bin/id", it) for it in ("plain", "planted")]; os.chmod("planted", 0o4755)"#
    ));
    let bury = python(&format!(
        r#"os.chdir("web/outer"); {dig}; os.rename("/srv/web/inner/d", "d")"#
    ));
    attempt(
        node,
        WEB,
        &format!("ok: mkdir web/inner web/outer\nok: {plant}\nok: {bury}"),
    )?;
    let [plain, planted] = ["plain", "planted"].map(|name| {
        let down = descend(4200, "");
        python(&format!(
            r#"os.chdir("web/outer"); {down}; os.setuid(33); os.execv("./{name}", ["id"])"#
        ))
    });
    attempt(
        node,
        DEFAULT,
        &format!("ok: {plain}\ndenied: {planted}\nok: rm -r web/inner web/outer"),
    )
}

pub fn keys(cluster: &mut Cluster) -> TestResult {
    let rules = zones_with(WEB, r#"<files private="/home"/>"#);
    let node = install_policy(cluster, CONFINED, &rules)?;
    node.sh("cd /srv && mkdir -p other/anne/.ssh web/deep/git /home/remote && echo key >other/anne/.ssh/authorized_keys &&
             cp -a other/anne web/older-home && cp /etc/passwd /etc/passwd+ &&
             echo git:x:700:700::/srv/web/deep/git:/bin/sh >>/etc/passwd+ && mv /etc/passwd+ /etc/passwd")?
        .ok()?;
    // The user 910 selects the zone, and a process that enters a zone waits for the new account.
    node.sh("setpriv --reuid 910 true")?.ok()?;
    attempt(
        node,
        WEB,
        "
        ok: cp -a other/anne web/anne && cat web/anne/.ssh/authorized_keys && rm -r web/older-home
        denied: cp -a other/anne log/anne
        denied: cp -a other/anne/.ssh web/deep/git/
        denied: mv web/anne/.ssh web/deep/git/
        denied: mv -T web/anne web/deep/git
        denied: mkdir /home/remote/.ssh
        ok: rmdir web/deep/git web/deep && mkdir web/next && cp -a web/anne web/next/git
        denied: mv web/next web/deep
        denied: ln -s next web/deep
        ok: rm -r web/next web/anne",
    )
}

/// logrotate works in such directories as root.
pub fn links(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    node.sh("mkdir -p /etc/shop && echo setting >/etc/shop/conf && ln -s /etc/shop /srv/web/older && chown -h 33 /srv/web/older")?.ok()?;
    confine(cluster)?;
    attempt(
        node,
        DEFAULT,
        "ok: ln -s /etc/shop log/newer && ln -s /etc/shop log/taken",
    )?;
    attempt(
        node,
        WEB,
        "
        ok: ln -s /etc/shop log/made && mv log/taken log/renamed && echo x >log/plain && ln -s plain log/inner
        ok: ln -s newer/conf log/borrowing && ln -s . log/dot && ln -s dot/newer/conf log/further",
    )?;
    let lines = "
        ok: cat log/inner log/newer/conf && tar -hcf /dev/null log/inner log/newer
        denied: cat log/made/conf
        denied: cat log/renamed/conf
        denied: cat log/borrowing
        denied: cat log/further";
    attempt(node, LEGACY, lines)?;
    node.sh(&format!(
        "insmod {GUEST_NEXT_MODULE} && rmmod dsm && insmod {GUEST_MODULE} && rmmod dsm_next &&
         sync && echo 2 >/proc/sys/vm/drop_caches"
    ))?
    .ok()?;
    let older = "ok: cat web/older/conf\nok: ln -sfn /etc/shop log/made && cat log/made/conf";
    attempt(node, DEFAULT, &format!("{lines}\n{older}"))
}
