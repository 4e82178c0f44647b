// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of file rules. `generated` compares the engine with `model`, and the others hold examples.

mod accounts;
mod aliases;
mod changes;
mod generated;
mod image;
mod links;
mod machine;
mod model;
mod mounts;
mod open;
mod operations;
mod paths;
mod quarantine;
mod strict;

use dsi_engine::files::{records, Access, Location, NewFile, Places, Record, Request, Tree};
use dsi_engine::image::Image;
use dsi_engine::{Heap, Moment, ScId};
use dsp_schema::{CompileInput, Policy};

const WEB: ScId = ScId(10);
const DB: ScId = ScId(20);

/// A xorshift generator, so that every run has the same cases.
struct Random(u64);

impl Random {
    fn new(seed: u64) -> Self {
        Self((seed + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15))
    }

    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) as usize % end
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }
}

fn zone(zone: ScId, attributes: &str, rules: &str) -> String {
    let id = zone.0;
    format!(
        "<zone name=\"z{id}\" ScID=\"{id}\" {attributes}><workload unit=\"z{id}.service\"/>{rules}</zone>\n"
    )
}

pub(crate) fn compile(attributes: &str, zones: &str) -> Vec<u8> {
    let text = format!("<DSP xmlns=\"urn:dsi:dsp:1\" {attributes}>\n{zones}</DSP>");
    let document =
        Policy::parse("files.xml", text.as_bytes()).unwrap_or_else(|faults| panic!("{faults}"));
    let input = CompileInput {
        cluster_uuid: [1; 16],
        version: 1,
    };
    document.compile(&input).unwrap()
}

/// The image of an enforcing policy that confines [`WEB`] and [`DB`]. Each has a `<files>` with these attributes.
fn confined(web: &str, db: &str) -> Vec<u8> {
    let zones =
        [(WEB, web), (DB, db)].map(|(id, paths)| zone(id, "", &format!("<files {paths}/>")));
    compile("mode=\"enforcing\" files=\"confined\"", &zones.concat())
}

fn tree(image: &[u8]) -> Tree<Heap> {
    Tree::new(&Image::validate(image).unwrap().policy()).unwrap()
}

fn store(bytes: &mut Vec<u8>, record: Record<'_>) -> Result<(), ()> {
    record.write(|piece| {
        bytes.extend_from_slice(piece);
        Ok(())
    })
}

fn places(tree: &Tree<Heap>, table: &str, found: &[u8]) -> Places<Heap> {
    Places::of(tree, table.as_bytes(), records(found)).unwrap()
}

/// Whether a zone may read a file, and whether it may write it.
fn permits(tree: &Tree<Heap>, zone: ScId, at: &impl Location) -> [bool; 2] {
    [Access::Read, Access::Write].map(|access| {
        let request = Request::new(zone, access, Moment::FIRST);
        tree.decide(&request, at, &NewFile).decision.permit
    })
}
