// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Draws the map of zones as SVG: the zones on a circle, grouped by operator, with an arrow for each grant.

use std::{collections::HashMap, f64::consts::TAU};

use maud::{Html, html};

use super::policy::ActivePolicy;

/// More zones cannot be told apart, and are only listed.
pub const MAX_ZONES: usize = 60;

const RADIUS: f64 = 230.0;

/// The most characters of a name that fit beside the circle.
const MAX_LABEL: usize = 22;

/// How many colours the style sheet has for operators.
const COLOURS: usize = 6;

pub fn draw(policy: &ActivePolicy) -> Html {
    let mut zones = Vec::from_iter(
        policy
            .zones
            .iter()
            .map(|zone| (zone.operator.as_deref(), zone.name.as_str())),
    );
    zones.extend([(None, "default"), (None, "outside")]);
    zones.sort_unstable();
    zones.dedup();
    let mut operators = Vec::from_iter(zones.iter().filter_map(|(operator, _)| *operator));
    operators.dedup();
    let colour = |operator: Option<&str>| {
        let number = operators.iter().position(|known| Some(*known) == operator);
        number.map_or("shared".to_owned(), |number| {
            format!("operator-{}", number % COLOURS)
        })
    };
    let angles = (0_u32..).map(|number| TAU * (f64::from(number) + 0.5) / zones.len() as f64);
    let angles: HashMap<&str, f64> = zones.iter().map(|(_, name)| *name).zip(angles).collect();
    let point =
        |angle: f64, radius: f64| [angle.sin(), -angle.cos()].map(|part| (part * radius).round());
    let arrows = policy.grants.iter().filter_map(|(from, to)| {
        let [x1, y1] = point(*angles.get(from.as_str())?, RADIUS - 8.0);
        let [x2, y2] = point(*angles.get(to.as_str())?, RADIUS - 10.0);
        Some((
            format!(
                "M{x1} {y1}Q{} {} {x2} {y2}",
                (x1 + x2) / 5.0,
                (y1 + y2) / 5.0
            ),
            from,
            to,
        ))
    });
    html! {
        div.scroll {
            svg.map viewBox="-400 -270 800 540" role="img" aria-label="Map of the zones, and the traffic that rules allow" {
                marker #head viewBox="0 0 8 8" refX="7" refY="4" markerWidth="7" markerHeight="7" orient="auto" {
                    path d="M0 0L8 4L0 8z" {}
                }
                @for (path, from, to) in arrows {
                    path.grant d=(path) marker-end="url(#head)" { title { (from) " → " (to) } }
                }
                @for (operator, name) in &zones {
                    @let [x, y] = point(angles[name], RADIUS);
                    @let [label_x, label_y] = point(angles[name], RADIUS + 14.0);
                    g class=(colour(*operator)) {
                        title { (name) }
                        circle cx=(x) cy=(y) r="7" {}
                        text x=(label_x) y=(label_y + 4.0) text-anchor=(if x < 0.0 { "end" } else { "start" }) {
                            (String::from_iter(name.chars().take(MAX_LABEL)))
                            @if name.len() > MAX_LABEL { "…" }
                        }
                    }
                }
            }
        }
        p.legend {
            @for operator in &operators { span class=(colour(Some(operator))) { "● " (operator) } " " }
            span.shared { "● no operator" }
        }
    }
}
