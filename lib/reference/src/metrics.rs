// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The metrics of a daemon, from the source that defines them. A scrape would leave out those that have no value yet.

use syn::punctuated::Punctuated;
use syn::visit::Visit;
use syn::{Field, File, Ident, Item, LitStr, Token};

use crate::{fields, row};

/// A table of the fields of `Metrics` in `source`, by the names that Prometheus sees. A field whose type is another
/// struct in `source` stands for that struct's fields.
///
/// # Panics
/// If a field has no name and help text.
pub fn metrics(source: &str, prefix: &str) -> String {
    let mut file = syn::parse_file(source).expect("it is Rust");
    // The argument of `define_metrics!` is a struct.
    for item in &mut file.items {
        if let Item::Macro(call) = item {
            *item = Item::Struct(call.mac.parse_body().expect("it defines metrics"));
        }
    }
    let rows = leaves(&file, "Metrics").into_iter().map(|field| {
        let [name, help] = &declared(field)[..] else {
            panic!("a field has no attribute `metric` with a name and a help text");
        };
        let mut kind = Words::default();
        kind.visit_type(&field.ty);
        let is = |wanted: &str| kind.identifiers.iter().any(|it| it == wanted);
        if is("Counter") {
            return row(&[&format!("`{prefix}_{name}_total`"), "counter", help]);
        }
        let kind = if is("Histogram") {
            "histogram"
        } else {
            "gauge"
        };
        row(&[&format!("`{prefix}_{name}`"), kind, help])
    });
    let mut rows: Vec<String> = rows.collect();
    rows.sort();
    format!(
        "| metric | type | meaning |\n|---|---|---|\n{}",
        rows.concat()
    )
}

/// The name and the help text in a field's attribute `metric`.
fn declared(field: &Field) -> Vec<String> {
    let Some(attribute) = field.attrs.iter().find(|it| it.path().is_ident("metric")) else {
        return Vec::new();
    };
    let strings = attribute.parse_args_with(Punctuated::<LitStr, Token![,]>::parse_terminated);
    let strings = strings.expect("the arguments are strings");
    strings.iter().map(LitStr::value).collect()
}

/// The fields of a struct, with those of the file's other structs in place of the fields that hold them.
fn leaves<'a>(file: &'a File, name: &str) -> Vec<&'a Field> {
    let expand = |field: &'a Field| {
        let mut kind = Words::default();
        kind.visit_type(&field.ty);
        let is_struct = |name: &String| {
            let mut items = file.items.iter();
            items.any(|item| matches!(item, Item::Struct(it) if it.ident == name))
        };
        match &kind.identifiers[..] {
            [name] if is_struct(name) => leaves(file, name),
            _ => vec![field],
        }
    };
    fields(file, name).iter().flat_map(expand).collect()
}

/// The names found in a piece of Rust source.
#[derive(Default)]
struct Words {
    identifiers: Vec<String>,
}

impl Visit<'_> for Words {
    fn visit_ident(&mut self, identifier: &Ident) {
        self.identifiers.push(identifier.to_string());
    }
}
