//! Which part of the machine a file in /proc belongs to.

use dsi_engine::machine::{of_proc, Part};
use dsi_engine::SystemPermission::{Boot, NetAdmin, SysAdmin};

fn part(path: &str, is_users_own: bool) -> Part {
    let mut names = path.split('/').map(str::as_bytes);
    of_proc([(); 4].map(|()| names.next().unwrap_or_default()), || {
        is_users_own
    })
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
