//! The scenarios of `make demo`. Each step checks what it shows.

pub mod shop;
pub mod two_operators;
