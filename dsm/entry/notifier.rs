// SPDX-License-Identifier: GPL-2.0

//! Notifications: this node's addresses have changed, or the timer has expired.

use crate::hooks::revoke;
use crate::state::nodes;
use crate::sys::bindings;
use core::net::Ipv4Addr;

#[no_mangle]
extern "C" fn dsm_addrs_on_change(address: u32, here: bool) {
    nodes::on_local_address(Ipv4Addr::from_bits(address), here);
}
const _: unsafe extern "C" fn(u32, bool) = bindings::dsm_addrs_on_change;

/// # Safety
///
/// `addresses` points to `count` addresses for the duration of the call.
#[no_mangle]
unsafe extern "C" fn dsm_addrs_on_change6(addresses: *const [u8; 16], count: usize) {
    let addresses = if count == 0 {
        &[]
    } else {
        // SAFETY: the shim hands over an array of so many addresses, for the call.
        unsafe { core::slice::from_raw_parts(addresses, count) }
    };
    nodes::on_local_addresses6(addresses);
}
const _: unsafe extern "C" fn(*const [u8; 16], usize) = bindings::dsm_addrs_on_change6;

#[no_mangle]
extern "C" fn dsm_clock_on_wake() {
    revoke::each_second();
}
const _: unsafe extern "C" fn() = bindings::dsm_clock_on_wake;
