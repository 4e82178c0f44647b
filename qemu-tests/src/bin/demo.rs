//! The demonstration: the two-operator scenario, which the suite `two-operators` also runs, and then a web server and a
//! database on full Debian machines. Exits with 0 only if every step gives the expected result.

use std::process::ExitCode;

use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::runner::boot_for;
use dsi_harness::suite::Need;
use dsi_qemu_tests::scenarios::shop;
use dsi_qemu_tests::scenarios::two_operators::{NODES, Scenario, Teller};

fn main() -> ExitCode {
    match tell() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            println!("\nThe demonstration stopped: {failure}");
            ExitCode::from(match failure {
                Failure::Failed(_) => 1,
                Failure::Fault(_) => 3,
            })
        }
    }
}

fn tell() -> Result<(), Failure> {
    println!(
        "DSI: two operators share one cluster. PhoneMania and RingBell both sell telephone quotations on the\n\
         nodes munster and colby. PhoneMania's entry point secretly sends its customers' requests to RingBell's\n\
         back end. The cluster's owner has to stop this without changing any program.\n\n\
         (booting two nodes in QEMU)"
    );
    let needs = &[Need::Module, Need::Servers];
    boot_for("demo", NODES, needs, |cluster| {
        with_logs(cluster, steps(cluster))
    })?;
    println!(
        "\nNext, DSI confines real services on two full Debian 13 machines with systemd.\n\n\
         (booting two machines in QEMU, and installing DSI on them, which takes a few minutes)"
    );
    boot_for("demo-shop", shop::NODES, shop::NEEDS, |cluster| {
        with_logs(cluster, shop::tell(cluster, Teller::ALOUD))
    })?;
    println!("\n== Summary\n");
    for line in [
        "(a) without a policy the fraud works",
        "(b) a permissive policy lets it through, and the audit log records it",
        "(c) with the same policy enforcing, the receiver's kernel denies it to the same running processes",
        "(d) each operator's own traffic loses no request, and maintenance reaches both operators",
        "(e) a changed policy takes effect on both nodes while everything keeps running",
        "(f) without a policy, any process can read the database",
        "(g) a short policy puts Debian's nginx and PostgreSQL in zones, unchanged, and the site still works",
        "(h) a shell's connection to the database is denied, and `dsictl explain` says why",
        "(i) root in the web server's zone writes only its own paths, and reads only those and public system files",
    ] {
        println!("   {line}: as expected");
    }
    Ok(())
}

/// Prints the nodes' logs if the result is a failure.
fn with_logs(cluster: &Cluster, result: Result<(), Failure>) -> Result<(), Failure> {
    if let Err(failure) = &result {
        cluster.collect_logs();
        println!("{failure}\n{}", cluster.log_tails(15));
    }
    result
}

fn steps(cluster: &Cluster) -> Result<(), Failure> {
    let mut scenario = Scenario::begin(cluster, Teller::ALOUD)?;
    scenario.fraud_without_policy(cluster)?;
    scenario.permissive_audits(cluster)?;
    scenario.enforcing_denies(cluster)?;
    scenario.own_traffic_goes_on(cluster)?;
    scenario.change_takes_effect(cluster)
}
