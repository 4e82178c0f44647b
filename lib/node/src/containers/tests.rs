//! Tests on a directory that has the shape of a node with containers, and on a mock containerd.

mod builds;
mod cache;
mod containerd;
mod engines;
mod node;
mod proxies;
mod starts;

use super::{Description, Host, Identifier};
