// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Advice about policies: proposes them, explains their denials, and checks that they lock nobody out.
//!
//! | module | behind |
//! |---|---|
//! | [`infer`] | `dsictl policy infer` |
//! | [`import`] | `dsictl policy import` |
//! | [`learn`] | `dsictl policy learn` |
//! | [`explain`] | `dsictl explain` |
//! | [`impact`] | `dsictl policy diff --recorded` |
//! | [`flows`] | the live flows in `dsictl policy diff`, `apply` and `learn` |
//! | [`file_scan`] | the links that `dsictl policy infer` and `dsictl doctor` find |
//! | [`unused`] | `dsictl policy unused` |
//! | [`lockout`] | the checks before a policy is signed |
//!
//! The crate returns values and typed errors. It prints nothing, calls no server, and changes no policy.

mod bisect;
pub mod container;
pub mod event;
pub mod explain;
pub mod file_scan;
pub mod flows;
pub mod impact;
pub mod import;
pub mod infer;
pub mod learn;
pub mod lockout;
mod paths;
pub mod policy;
pub mod rule_text;
mod system_units;
pub mod text;
pub mod time;
pub mod unused;
