//! The configurations with a server outside, which a rule allows by its address or by its name.

use std::fs::File;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use dsi_engine::Image;
use dsi_engine::host::KnownHost;
use dsi_engine::outside::Address;
use dsi_netlink::Netlink;

use crate::full::Full;
use crate::twin::Failure;
use crate::{is_set, number, policy, run_workload, veth};

const SERVER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);

/// The attributes of the rule that select the server.
pub fn servers() -> String {
    match is_set("dsi_bench_names") {
        true => r#"to="outside" names="api.example.com""#.to_owned(),
        false => format!(r#"to="{SERVER}""#),
    }
}

/// Measures flows to the server, and flows within the cluster.
pub fn run(answer: &mut File, full: &mut Full) -> Result<(), Failure> {
    veth::make_outside()?;
    if let Some(count) = number("dsi_bench_names")? {
        // Only the name allows the server.
        let mut workload = Command::new("/workload");
        workload.arg("host").stdout(Stdio::null());
        full.prove_refusal(|| Ok(workload.status()?.success()))?;
        load(count)?;
        full.reset_baseline()?;
    }
    run_workload(answer, "host")?;
    full.prove_unlabelled(answer, "host")?;
    run_workload(answer, "beside_host")?;
    full.prove_by_twin(answer)
}

/// Gives the name so many addresses, as the manager would.
fn load(count: u32) -> Result<(), Failure> {
    let bytes = policy::image(None, 1)?;
    let grant = Image::validate(&bytes)?.policy().host_grants().next();
    let grant = grant.ok_or("the policy has no name")?;
    let entries = (0..count).map(|n| {
        let address = Ipv4Addr::from_bits(SERVER.to_bits() + n);
        KnownHost::new(grant.zone.0, Address::of(address.into()), [grant.host])
    });
    Ok(Netlink::open()?.hosts_set(&Vec::from_iter(entries))?)
}
