// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The file that collects the runs, and the report that compares them.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::Path,
};

use dsi_engine::text::escape_unprintable;
use dsi_storage::files;
use serde::{Deserialize, Serialize};

use super::{
    BenchError,
    machine::{Description, Machine, Module, in_words},
};
use crate::{
    failure::Failure,
    output::{Report, table},
};

const FORMAT: u32 = 1;
const MAX_FILE: u64 = 16 << 20;

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Figure {
    TcpStreamMbps,
    TcpStreamsMbps,
    TcpRoundTripUs,
    TcpRoundTripP99Us,
    UdpRoundTripUs,
    UdpLost,
    TcpConnectionsPerSecond,
}

const ROWS: [(Figure, &str); 7] = [
    (Figure::TcpStreamMbps, "TCP, 1 stream (Mbit/s)"),
    (Figure::TcpStreamsMbps, "TCP, 8 streams (Mbit/s)"),
    (Figure::TcpRoundTripUs, "TCP round trip (us)"),
    (
        Figure::TcpRoundTripP99Us,
        "TCP round trip, 99th percentile (us)",
    ),
    (Figure::UdpRoundTripUs, "UDP round trip (us)"),
    (Figure::UdpLost, "UDP datagrams lost"),
    (
        Figure::TcpConnectionsPerSecond,
        "TCP connections per second",
    ),
];

/// Each figure's value in each round.
type Samples = BTreeMap<Figure, Vec<f64>>;

/// All runs between two machines. Each pair is the client's and the server's.
#[derive(Debug, Serialize, Deserialize)]
pub struct Results {
    format: u32,
    machines: [Machine; 2],
    modules: Option<[Module; 2]>,
    /// Whether the runs with DSI went through its tunnel.
    tunnel: Option<bool>,
    without_dsi: Samples,
    with_dsi: Samples,
}

fn unusable(path: &Path, problem: impl Into<String>) -> BenchError {
    BenchError::Results {
        path: path.to_owned(),
        problem: problem.into(),
    }
}

impl Results {
    /// Reads the earlier runs between these machines, if there are any.
    pub fn open(path: &Path, ends: &[Description; 2]) -> Result<Self, Failure> {
        let machines = ends.each_ref().map(|it| it.machine.clone());
        let results = match files::read(path, MAX_FILE) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
                unusable(path, format!("it has no benchmark results ({error})"))
            })?,
            Err(error) if error.is_not_found() => Self {
                format: FORMAT,
                machines: machines.clone(),
                modules: None,
                tunnel: None,
                without_dsi: Samples::new(),
                with_dsi: Samples::new(),
            },
            Err(error) => return Err(error.into()),
        };
        if results.format != FORMAT {
            return Err(unusable(path, "a later release has written it").into());
        }
        if results.machines != machines {
            return Err(unusable(path, "its results are from other machines or kernels").into());
        }
        Ok(results)
    }

    /// The column that a run between these ends belongs in.
    pub fn samples_for(
        &mut self,
        path: &Path,
        ends: &[Description; 2],
        tunnel: bool,
    ) -> Result<&mut Samples, BenchError> {
        match ends.each_ref().map(|it| it.module.clone()) {
            [None, None] => Ok(&mut self.without_dsi),
            [Some(client), Some(server)] if client.mode.is_some() && server.mode.is_some() => {
                let modules = [client, server];
                let same_modules = *self.modules.get_or_insert_with(|| modules.clone()) == modules;
                match same_modules && *self.tunnel.get_or_insert(tunnel) == tunnel {
                    true => Ok(&mut self.with_dsi),
                    false => Err(unusable(
                        path,
                        "its results are from another module, mode or transport",
                    )),
                }
            }
            [client, server] => Err(BenchError::Mixed {
                client: in_words(client.as_ref()),
                server: in_words(server.as_ref()),
            }),
        }
    }

    pub fn save(&self, path: &Path) -> Result<(), Failure> {
        let json = serde_json::to_vec_pretty(self).expect("the keys are strings");
        Ok(files::write_public(path, &json)?)
    }
}

/// A figure's least, median and greatest value.
fn summary(samples: &Samples, figure: Figure) -> Option<[f64; 3]> {
    let mut values = samples.get(&figure)?.clone();
    values.sort_by(f64::total_cmp);
    let last = values.len().checked_sub(1)?;
    let median = values[last / 2].midpoint(values[last.div_ceil(2)]);
    Some([values[0], median, values[last]])
}

impl Report for Results {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        for (index, role) in ["client", "server"].into_iter().enumerate() {
            let Machine {
                kernel,
                architecture,
                processor,
                cpus,
            } = &self.machines[index];
            let module = in_words(self.modules.as_ref().map(|it| &it[index]));
            let line = format!(
                "{role}: {processor}, {cpus} CPUs, {architecture}, Linux {kernel}, {module}"
            );
            writeln!(out, "{}", escape_unprintable(&line))?;
        }
        if let Some(tunnel) = self.tunnel {
            let transport = if tunnel { "wireguard" } else { "direct" };
            writeln!(out, "transport: {transport}")?;
        }
        let columns = [&self.without_dsi, &self.with_dsi];
        let rows = ROWS.map(|(figure, name)| {
            let [without, with] = columns.map(|samples| summary(samples, figure));
            let cell =
                |[least, median, most]: [f64; 3]| format!("{median:.1} ({least:.1}-{most:.1})");
            let ratio = with
                .zip(without)
                .filter(|_| figure != Figure::UdpLost)
                .map(|(with, without)| format!("{:.3}", with[1] / without[1]));
            let cells = [
                Some(name.to_owned()),
                without.map(cell),
                with.map(cell),
                ratio,
            ];
            cells
                .map(|it| it.unwrap_or_else(|| "-".to_owned()))
                .to_vec()
        });
        writeln!(out)?;
        table(
            out,
            &["MEDIAN (RANGE)", "WITHOUT DSI", "WITH DSI", "RATIO"],
            &rows,
        )?;
        let [without, with] = columns.map(|it| it.values().next().map_or(0, Vec::len));
        writeln!(out, "\nrounds: {without} without DSI, {with} with DSI")?;
        match (without, with) {
            (0, _) => writeln!(
                out,
                "To compare, run this again while neither machine has the module loaded."
            ),
            (_, 0) => writeln!(
                out,
                "To compare, run this again once both machines are nodes with a policy."
            ),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_is_that_of_the_medians() {
        let machine =
            r#"{"kernel": "6.12\n", "architecture": "aarch64", "processor": "p", "cpus": 4}"#;
        let results: Results = serde_json::from_str(&format!(
            r#"{{"format": 1, "machines": [{machine}, {machine}], "modules": null,
                "without_dsi": {{"tcp_stream_mbps": [900, 100, 200], "udp_round_trip_us": []}},
                "with_dsi": {{"tcp_stream_mbps": [160, 140]}}}}"#
        ))
        .unwrap();
        let mut text = Vec::new();
        results.text(&mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let lines: Vec<_> = text.lines().map(words).collect();
        assert_eq!(
            lines[4],
            "TCP, 1 stream (Mbit/s) 200.0 (100.0-900.0) 150.0 (140.0-160.0) 0.750"
        );
        assert_eq!(lines[8], "UDP round trip (us) - - -");
    }
}
