// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Renders diagnostics for a terminal: file, line and column, the underlined text, related locations, and the hint.

use super::report::{Diagnostics, Report};
use super::source::{Position, Source};
use annotate_snippets::{AnnotationKind, Group, Level, Origin, Renderer, Snippet};
use dsi_engine::text::{escape_unprintable, is_unprintable};
use std::ops::Range;

/// Renders all diagnostics, with colours if `color` is set.
pub fn render(faults: &Diagnostics, color: bool) -> String {
    let renderer = if color {
        Renderer::styled()
    } else {
        Renderer::plain()
    };
    let mut out = String::new();
    for fault in faults.reports() {
        let level = if faults.are_warnings() {
            Level::WARNING
        } else {
            Level::ERROR
        };
        out.push_str(&one(&renderer, faults.source(), &fault, level));
        out.push_str("\n\n");
    }
    let count = faults.reports().len() + faults.omitted();
    let noun = match (faults.are_warnings(), count) {
        (false, 1) => "error",
        (false, _) => "errors",
        (true, 1) => "warning",
        (true, _) => "warnings",
    };
    out.push_str(&format!(
        "{}: {count} {noun}",
        escape_unprintable(faults.source().name())
    ));
    if faults.omitted() > 0 {
        out.push_str(&format!(", the first {} shown", faults.reports().len()));
    }
    out.push('\n');
    out
}

fn one(renderer: &Renderer, source: &Source, fault: &Report, level: Level<'_>) -> String {
    let title = Group::with_title(level.primary_title(&fault.message).id(fault.code));
    let mut error = place(title, source, &fault.span, AnnotationKind::Primary, None);
    for related in &fault.related {
        let (kind, note) = (AnnotationKind::Context, Some(related.note));
        error = place(error, source, &related.span, kind, note);
    }
    let help = Group::with_title(Level::HELP.secondary_title(&fault.help));
    renderer.render(&[error, help])
}

/// Adds the lines of a span. They are cut out of the document, so that an error at the end of a large document costs no
/// more.
fn place<'a>(
    group: Group<'a>,
    source: &'a Source,
    span: &Range<usize>,
    kind: AnnotationKind,
    note: Option<&'a str>,
) -> Group<'a> {
    let excerpt = source.excerpt(span);
    let file = escape_unprintable(source.file(span.start));
    let (text, marked) = escaped(excerpt.text, &excerpt.span);
    let lines = Snippet::source(text)
        .line_start(excerpt.line)
        .annotation(kind.span(marked).label(note));
    if !excerpt.is_cut && !excerpt.text[..excerpt.span.start].contains(is_escaped) {
        return group.element(lines.path(file));
    }
    // The excerpt's column may differ from the real one, so the real position is shown separately.
    let Position { line, column } = source.position(span.start);
    let origin = Origin::path(file).line(line).char_column(column);
    group.element(origin).element(lines)
}

/// The renderer lays out line feeds and tabs itself.
fn is_escaped(c: char) -> bool {
    is_unprintable(c) && !matches!(c, '\n' | '\t')
}

/// Escapes the unprintable characters in some lines, and returns them with the adjusted span.
fn escaped(text: &str, span: &Range<usize>) -> (String, Range<usize>) {
    let escape = |range: Range<usize>| {
        let mut out = String::new();
        for (at, c) in text[range.clone()].char_indices() {
            let rest = &text[range.start + at + c.len_utf8()..];
            match c {
                '\r' if rest.is_empty() || rest.starts_with('\n') => {}
                c if is_escaped(c) => out.extend(c.escape_default()),
                c => out.push(c),
            }
        }
        out
    };
    let parts = [0..span.start, span.clone(), span.end..text.len()].map(escape);
    (
        parts.concat(),
        parts[0].len()..parts[0].len() + parts[1].len(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_on_an_enormous_line_is_exact_and_the_line_is_shortened() {
        let lead = "<a/>".repeat(10_000);
        let text = format!(
            "\n<DSP xmlns=\"{}\" mode=\"on\">{lead}<b/></DSP>",
            crate::NAMESPACE
        );
        let faults = crate::Policy::parse("one-line.xml", text.as_bytes()).unwrap_err();
        let shown = render(&faults, false);
        // Only 100 errors are kept. The last is at the 99th <a> element, because one error is about the `mode`
        // attribute.
        let column = text.lines().nth(1).unwrap().find("<a/>").unwrap() + 98 * 4 + 2;
        assert!(
            shown.contains(&format!("one-line.xml:2:{column}")),
            "{shown}"
        );
        assert!(
            shown.contains("one-line.xml: 10002 errors, the first 100 shown"),
            "{shown}"
        );
        assert!(shown.len() < 100_000, "{}", shown.len());
    }
}
