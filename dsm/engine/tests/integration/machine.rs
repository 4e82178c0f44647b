//! Which part of the machine a file of the kernel belongs to.

use dsi_engine::machine::{is_query, of_file_system, of_proc, Part, TopNames, SYSFS};
use dsi_engine::SystemPermission::{Boot, NetAdmin, SysAdmin};

fn top_names(path: &str) -> TopNames<'_> {
    let mut names = path.split('/').map(str::as_bytes);
    [(); 4].map(|()| names.next().unwrap_or_default())
}

fn part(path: &str, is_users_own: bool) -> Part {
    of_proc(top_names(path), || is_users_own)
}

#[test]
fn files_in_proc_belong_to_their_parts() {
    for (path, expected) in [
        ("12/oom_score_adj", Part::Process),
        ("12/task/13/comm", Part::Process),
        ("12/mem", Part::None),
        ("12/task/13/mem", Part::None),
        ("12/net/pktgen/pgctrl", Part::Machine(NetAdmin)),
        ("12/task/13/net/pktgen", Part::Machine(NetAdmin)),
        ("pressure/cpu", Part::None),
        ("sysrq-trigger", Part::Machine(Boot)),
        ("sys/kernel/core_pattern", Part::Machine(SysAdmin)),
        ("", Part::Machine(SysAdmin)),
    ] {
        assert_eq!(
            [part(path, false), part(path, true)],
            [expected; 2],
            "{path}"
        );
    }
    assert_eq!(
        part("sys/net/ipv4/ip_forward", false),
        Part::Machine(NetAdmin)
    );
    assert_eq!(part("sys/net/ipv4/ip_forward", true), Part::None);
}

#[test]
fn only_the_query_files_of_selinux_and_apparmor_change_nothing() {
    const SELINUXFS: u64 = 0xF97C_FF8C;
    const SECURITYFS: u64 = 0x7363_6673;
    for (magic, path, expected) in [
        (SELINUXFS, "access", true),
        (SELINUXFS, "enforce", false),
        (SELINUXFS, "booleans/access", false),
        (SECURITYFS, "apparmor/.access", true),
        (SECURITYFS, "apparmor/.load", false),
        (SYSFS, "access", false),
    ] {
        assert_eq!(of_file_system(magic), Part::Machine(SysAdmin));
        assert_eq!(is_query(magic, || top_names(path)), expected, "{path}");
    }
}
