//! Services that execute the same program but get their zones from their units, cgroups and users.
//!
//! The program is labelled 20. A process that enters zone 10 by executing it reaches that zone's server; one that stays
//! in zone 20 does not. The guest has no systemd, so the tests create cgroups as systemd would.

use super::{ALLOWED_MS, TRAFFIC, ZONE_10, enforce, of_zone, policy};
use crate::support::policies::Denial;
use crate::support::traffic::unanswered;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;

use dsi_harness::suite::TestResult;

/// Who executes the program.
struct Job<'a> {
    /// From where on it sees cgroups (`unshare --cgroup`), which changes nothing.
    seen_from: &'a str,
    cgroup: &'a str,
    /// What `setpriv` makes of root.
    user: &'a str,
}

const NORTH: Job<'static> = Job {
    seen_from: "",
    cgroup: "/system.slice/system-db.slice/db@north.service",
    user: "",
};
const SOUTH: Job<'static> = Job {
    cgroup: "/system.slice/system-db.slice/db@south.service",
    ..NORTH
};

/// Has the program of zone 20 make processes of zone 10 under a condition. Returns a script in which a job asks that
/// zone's server.
fn prepare(cluster: &Cluster, whose: &str, job: &Job<'_>, flag: &str) -> Result<String, Failure> {
    let transition = format!(
        "<transition {whose}><parent_ScID>2</parent_ScID><binary_ScID>20</binary_ScID><new_ScID>10</new_ScID></transition>"
    );
    enforce(cluster, &policy("enforcing", &[&transition]))?;
    let colby = cluster.node("colby")?;
    let Job {
        seen_from,
        cgroup,
        user,
    } = job;
    let all = "/sys/fs/cgroup";
    let script = format!(
        "mkdir -p {all}{cgroup} && echo $$ >{all}{seen_from}/cgroup.procs && exec unshare --cgroup sh -c '\
         echo $$ >{all}{cgroup}/cgroup.procs && exec setpriv {user} --clear-groups {} udp-client \
         --to {}:{} --timeout-ms {ALLOWED_MS} {flag}'",
        of_zone(TRAFFIC, "20"),
        colby.ip,
        ZONE_10.port
    );
    Ok(script)
}

fn enters(cluster: &Cluster, whose: &str, job: &Job<'_>) -> TestResult {
    let script = prepare(cluster, whose, job, "")?;
    cluster
        .node("colby")?
        .run(&["sh", "-c", &script])?
        .ok()?
        .says("result=ok")?;
    Ok(())
}

fn stays_out(cluster: &Cluster, whose: &str, job: &Job<'_>) -> TestResult {
    let colby = cluster.node("colby")?;
    let mark = colby.kernel_mark();
    let script = prepare(cluster, whose, job, "--forbidden")?;
    unanswered(colby, &["sh", "-c", &script], colby, || {
        Denial::wait(colby, mark, "denied sscid=20 ssnid=2 tscid=10 tsnid=2 udp")
    })?
    .says("reason", "no-permission")
}

const UNIT: &str = "unit=\"db@north.service\"";

pub(super) fn of_its_unit(cluster: &mut Cluster) -> TestResult {
    enters(cluster, UNIT, &NORTH)?;
    // However deep it nests cgroups of its own, and whatever of them it sees.
    let deep = format!("{}{}", NORTH.cgroup, "/deeper".repeat(40));
    let within = Job {
        seen_from: NORTH.cgroup,
        cgroup: &deep,
        ..NORTH
    };
    enters(cluster, UNIT, &within)
}

pub(super) fn of_another_unit(cluster: &mut Cluster) -> TestResult {
    stays_out(cluster, UNIT, &SOUTH)?;
    // A cgroup of that name which a unit has made within its own is none of systemd's, though all that it sees.
    let within = Job {
        seen_from: "/system.slice/other.service",
        cgroup: "/system.slice/other.service/db@north.service",
        ..NORTH
    };
    stays_out(cluster, UNIT, &within)
}

const TEMPLATE: &str = "unit=\"db@*.service\"";

pub(super) fn of_a_template(cluster: &mut Cluster) -> TestResult {
    enters(cluster, TEMPLATE, &NORTH)?;
    enters(cluster, TEMPLATE, &SOUTH)
}

pub(super) fn of_no_template(cluster: &mut Cluster) -> TestResult {
    let other = Job {
        cgroup: "/system.slice/db.service",
        ..NORTH
    };
    stays_out(cluster, TEMPLATE, &other)
}

const SLICE: &str = "cgroup=\"/shops.slice\"";

pub(super) fn within_its_slice(cluster: &mut Cluster) -> TestResult {
    let within = Job {
        cgroup: "/shops.slice/shops-a.slice/a.service/worker",
        ..NORTH
    };
    enters(cluster, SLICE, &within)
}

pub(super) fn within_another_slice(cluster: &mut Cluster) -> TestResult {
    let alike = Job {
        cgroup: "/shops.slices/a.service",
        ..NORTH
    };
    stays_out(cluster, SLICE, &alike)
}

const USER: &str = "unit=\"db@north.service\" user=\"1000\"";

/// The real uid counts: who has a user's program run as root by its set-user-ID bit is that user.
pub(super) fn of_its_user(cluster: &mut Cluster) -> TestResult {
    let user = Job {
        user: "--ruid 1000",
        ..NORTH
    };
    enters(cluster, USER, &user)
}

pub(super) fn of_another_user(cluster: &mut Cluster) -> TestResult {
    let root = Job {
        user: "--euid 1000",
        ..NORTH
    };
    stays_out(cluster, USER, &root)
}
