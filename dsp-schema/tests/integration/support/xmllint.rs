// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The foreign judge of the schema: xmllint, asked about many documents at once.

use std::collections::HashSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// Documents that one process is asked about.
const BATCH: usize = 500;
/// Asked about last in each batch: without its answer the process has not come to its end.
const LAST: &str = "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><rules/></DSP>";

/// A directory that goes with its owner.
struct Directory(PathBuf);

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Of each document whether the schema accepts it.
pub fn verdicts(documents: &[&[u8]]) -> Vec<bool> {
    let schema = concat!(env!("CARGO_MANIFEST_DIR"), "/dsp.xsd");
    let name = format!("xmllint-{}", std::process::id());
    let directory = Directory(PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name));
    fs::create_dir_all(&directory.0).unwrap();
    let mut verdicts = Vec::new();
    for batch in documents.chunks(BATCH) {
        let batch = batch.iter().copied().chain([LAST.as_bytes()]);
        let names: Vec<String> = batch
            .enumerate()
            .map(|(n, document)| {
                let name = format!("{n}.xml");
                fs::write(directory.0.join(&name), document).unwrap();
                name
            })
            .collect();
        let answer = Command::new("xmllint")
            .args(["--noout", "--nonet", "--schema", schema])
            .args(&names)
            .current_dir(&directory.0)
            .output()
            .expect("xmllint judges the schema: `scripts/setup` installs it (libxml2-utils)");
        // Documents are quoted in it, and need not be text.
        let said = String::from_utf8_lossy(&answer.stderr);
        let valid: HashSet<&str> = said
            .lines()
            .filter_map(|line| line.strip_suffix(" validates"))
            .collect();
        let valid: Vec<bool> = names.iter().map(|n| valid.contains(n.as_str())).collect();
        let (last, judged) = valid.split_last().unwrap();
        assert!(*last, "xmllint did not come to the end: {said}");
        verdicts.extend(judged);
    }
    verdicts
}
