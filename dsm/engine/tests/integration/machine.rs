//! The system permission that an operation or a file of the kernel needs, and who counts as root.

use dsi_engine::machine::{
    is_query, of_clone, of_file_system, of_lockdown, of_perf, of_proc, Identity, Look, Part,
    TopNames, TraceMode, SYSFS,
};
use dsi_engine::SystemPermission::{Boot, Bpf, LoadModule, NetAdmin, RawIo, SysAdmin, TraceKernel};

const USER: Identity = Identity {
    real_user: 1000,
    effective_user: 1000,
    file_user: 1000,
    has_dac_override: false,
    maps_root: true,
    in_initial_namespace: true,
};
const ROOT: Identity = Identity {
    real_user: 0,
    effective_user: 0,
    file_user: 0,
    ..USER
};
/// A user with all capabilities in a user namespace that does not map the machine's root.
const ROOTLESS: Identity = Identity {
    has_dac_override: true,
    maps_root: false,
    in_initial_namespace: false,
    ..USER
};
/// The same in a namespace that does.
const MAPPING: Identity = Identity {
    maps_root: true,
    ..ROOTLESS
};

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

#[test]
fn lockdown_reasons_need_their_permissions() {
    for (reasons, expected) in [
        ("MODULE_SIGNATURE MODULE_PARAMETERS", Some(LoadModule)),
        (
            "DEV_MEM EFI_TEST PCI_ACCESS IOPORT MSR ACPI_TABLES PCMCIA_CIS TIOCSSERIAL",
            Some(RawIo),
        ),
        ("KEXEC HIBERNATION", Some(Boot)),
        (
            "MMIOTRACE DEBUGFS KCORE KPROBES PERF TRACEFS",
            Some(TraceKernel),
        ),
        ("BPF_WRITE_USER BPF_READ_KERNEL", Some(Bpf)),
        ("XFRM_SECRET", Some(NetAdmin)),
        ("NONE DBG_READ_KERNEL XMON_RW", None),
    ] {
        for reason in reasons.split(' ') {
            assert_eq!(of_lockdown(reason.as_bytes()), expected, "{reason}");
            let is_named =
                include_str!("../../../sys/shim/system.c").contains(&format!("REASON({reason})"));
            assert!(
                is_named || expected.is_none(),
                "the shim must name {reason}"
            );
        }
    }
}

#[test]
fn perf_needs_a_permission_only_beyond_the_call_itself() {
    assert_eq!([of_perf(true), of_perf(false)], [None, Some(TraceKernel)]);
}

#[test]
fn only_root_needs_a_permission_to_clone_into_a_cgroup() {
    const INTO_CGROUP: u64 = 0x2_0000_0000;
    assert_eq!(of_clone(!INTO_CGROUP, || unreachable!()), None);
    let needed = [ROOT, MAPPING, USER, ROOTLESS].map(|it| of_clone(INTO_CGROUP, || it));
    assert_eq!(needed, [Some(SysAdmin), Some(SysAdmin), None, None]);
}

#[test]
fn a_file_is_opened_as_root_if_it_is_roots_or_its_owner_is_ignored() {
    const CGROUP2: u64 = 0x6367_7270;
    let set_uid = Identity {
        effective_user: 0,
        ..USER
    };
    let file_server = Identity {
        file_user: 0,
        ..USER
    };
    for (identity, owner, magic, expected) in [
        (USER, Some(0), SYSFS, true),
        (USER, None, SYSFS, true),
        (USER, Some(1000), SYSFS, false),
        (USER, Some(1000), CGROUP2, false),
        (ROOTLESS, Some(1000), CGROUP2, false),
        (MAPPING, Some(1000), SYSFS, true),
        (ROOT, Some(1000), SYSFS, false),
        (set_uid, Some(1000), CGROUP2, true),
        (file_server, Some(1000), CGROUP2, true),
    ] {
        assert_eq!(
            identity.opens_as_root(owner, magic),
            expected,
            "{identity:?} {owner:?} {magic:#x}"
        );
    }
}

#[test]
fn the_superuser_is_root_outside_user_namespaces() {
    assert!(ROOT.is_superuser());
    for other in [
        Identity {
            real_user: 1000,
            ..ROOT
        },
        Identity {
            file_user: 1000,
            ..ROOT
        },
        Identity {
            in_initial_namespace: false,
            ..ROOT
        },
    ] {
        assert!(!other.is_superuser(), "{other:?}");
    }
}

#[test]
fn ptrace_flags_show_why_the_kernel_checks() {
    for ([attaches, uses_file_user, is_unaudited], expected) in [
        ([false, false, false], (Look::Reading, false)),
        ([false, true, false], (Look::Reading, true)),
        ([false, true, true], (Look::Unasked, true)),
        ([true, true, false], (Look::Attaching, false)),
        ([true, false, true], (Look::Unasked, false)),
    ] {
        let mode = TraceMode {
            attaches,
            uses_file_user,
            is_unaudited,
        };
        assert_eq!((mode.look(), mode.reads_proc()), expected, "{mode:?}");
    }
}
