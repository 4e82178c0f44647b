// SPDX-License-Identifier: GPL-2.0

//! Tests the stand-in on the host. `helpers.rs` takes the place of `helpers.c`.

mod containers;
mod helpers;
mod object;
mod services;
#[path = "../../../state/snid_map.rs"]
mod snid_map;

use dsi_engine as engine;

kernel::module! {
    type: services::Example,
    name: "example",
    authors: ["The DSI authors"],
    description: "A module for the tests",
    license: "GPL",
}
