// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Test support: generators of documents (`documents`, `generate`, `mutate`), and independent oracles for the parser and the engine
//! (`canonical`, `naive`, `xmllint`).

pub mod canonical;
pub mod documents;
pub mod generate;
pub mod mutate;
pub mod naive;
pub mod xmllint;
