// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The keys of a configuration file, from the doc comments of the structs that it is read into.

use syn::{Attribute, Expr, ExprLit, Lit};

use crate::{fields, row};

/// A table row for each field of the struct `name` in `source`, whose keys begin with `prefix`.
///
/// # Panics
/// If a key is not documented.
pub fn settings(source: &str, prefix: &str, name: &str) -> String {
    let file = syn::parse_file(source).expect("it is Rust");
    let rows = fields(&file, name).iter().map(|field| {
        let key = field.ident.as_ref().expect("its fields have names");
        let meaning: String = field.attrs.iter().filter_map(doc_line).collect();
        assert!(!meaning.is_empty(), "{name}::{key} has no doc comment");
        row(&[&format!("`{prefix}{key}`"), meaning.trim()])
    });
    rows.collect()
}

fn doc_line(attribute: &Attribute) -> Option<String> {
    let doc = attribute.meta.require_name_value().ok()?;
    match &doc.value {
        Expr::Lit(ExprLit {
            lit: Lit::Str(line),
            ..
        }) if doc.path.is_ident("doc") => Some(line.value()),
        _ => None,
    }
}
