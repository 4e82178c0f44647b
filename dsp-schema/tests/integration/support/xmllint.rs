// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Validates many documents at once against the schema with xmllint, an independent validator.

use std::collections::HashSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The number of documents that one xmllint process validates.
const BATCH: usize = 500;
/// The last document of each batch. If its result is missing, xmllint has not run to completion.
const LAST: &str = "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><rules/></DSP>";

/// A temporary directory that is removed on drop.
struct Directory(PathBuf);

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// For each document, whether the schema accepts it.
pub fn verdicts(documents: &[&[u8]]) -> Vec<bool> {
    let schema = concat!(env!("CARGO_MANIFEST_DIR"), "/dsp.xsd");
    let name = format!(
        "xmllint-{}-{:?}",
        std::process::id(),
        std::thread::current().id()
    );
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
        // The output quotes the documents, which need not be valid UTF-8.
        let said = String::from_utf8_lossy(&answer.stderr);
        let valid: HashSet<&str> = said
            .lines()
            .filter_map(|line| line.strip_suffix(" validates"))
            .collect();
        let valid: Vec<bool> = names.iter().map(|n| valid.contains(n.as_str())).collect();
        let (last, checked) = valid.split_last().unwrap();
        assert!(*last, "xmllint did not come to the end: {said}");
        verdicts.extend(checked);
    }
    verdicts
}
