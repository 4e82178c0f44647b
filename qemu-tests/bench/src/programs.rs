//! The result of `make bench-programs`: instructions per request, beside the bare kernel's and the goals.

use serde_json::{Map, Value, json};

use crate::outcome::{Config, Outcome, above_enforcing};

/// Each load's name, its description, and the goal for its ratio. DNS over UDP has no connection to keep alive.
const LOADS: [(&str, &str, f64); 4] = [
    ("nginx_keepalive", "nginx under wrk, keep-alive", 1.03),
    ("nginx_close", "nginx under wrk, no keep-alive", 1.10),
    ("redis", "Redis under redis-benchmark", 1.03),
    ("unbound", "unbound under dnsperf", 1.05),
];

/// The names of the loads.
pub fn names() -> impl Iterator<Item = &'static str> {
    LOADS.into_iter().map(|(name, ..)| name)
}

/// Reads a guest's answer, which must have a figure for every load, or for `only`.
pub fn parse(config: Config, only: &[String], answer: &str) -> Result<Outcome, String> {
    Outcome::read(config, answer)?.with_costs_of(names(), only)
}

/// The table for a terminal.
pub fn text(outcomes: &[Outcome]) -> String {
    let mut text = format!(
        "Instructions per request in client, server and kernel, and ratio to the bare kernel\n\n\
         {:<32}{:>11}{:>10}{:>14}{:>8}{:>6}\n",
        "", "", "requests", "instructions", "ratio", "goal"
    );
    for (name, meaning, goal) in LOADS {
        for outcome in outcomes {
            let Some(cost) = outcome.costs.get(name) else {
                continue;
            };
            let config = outcome.config.name();
            text += &format!(
                "{meaning:<32}{config:>11}{:>10}{:>14.0}",
                cost.times, cost.median
            );
            if let Some(ratio) = ratio(outcomes, outcome, name) {
                if outcome.config.enforcing().is_some() {
                    text += &format!("{ratio:>8.3}");
                    if let Some(above) = above(outcomes, outcome, name) {
                        text += &format!(" {above:+.3} above enforcing");
                    }
                    text += "\n";
                    continue;
                }
                let verdict = if ratio <= goal { "met" } else { "missed" };
                text += &format!("{ratio:>8.3}{goal:>6.2} {verdict}");
            }
            text += "\n";
        }
    }
    text += "\n";
    for outcome in outcomes {
        for (name, value) in &outcome.facts {
            text += &format!("{:<6} {name}: {value}\n", outcome.config.name());
        }
    }
    text
}

/// The same as JSON, one entry for each configuration.
pub fn json(outcomes: &[Outcome]) -> Vec<Value> {
    let config = |outcome: &Outcome| {
        let load = |(name, _, goal): (&str, &str, f64)| {
            let cost = outcome.costs[name];
            let mut figures = json!({
                "instructions": cost.median,
                "requests": cost.times as u64,
                "ratio": ratio(outcomes, outcome, name),
                "goal": goal,
            });
            if let Some(above) = above(outcomes, outcome, name) {
                figures["above_enforcing"] = json!(above);
            }
            (name.to_owned(), figures)
        };
        let loads: Map<_, _> = LOADS.into_iter().map(load).collect();
        json!({"config": outcome.config.name(), "loads": loads, "facts": outcome.facts})
    };
    outcomes.iter().map(config).collect()
}

/// The ratio of another configuration to the bare kernel, if the run has measured that.
fn ratio(outcomes: &[Outcome], outcome: &Outcome, load: &str) -> Option<f64> {
    let bare = outcomes.iter().find(|o| o.config == Config::Bare)?;
    (outcome.config != Config::Bare).then(|| outcome.costs[load].median / bare.costs[load].median)
}

fn above(outcomes: &[Outcome], outcome: &Outcome, load: &str) -> Option<f64> {
    above_enforcing(outcomes, outcome, |it| ratio(outcomes, it, load))
}

#[cfg(test)]
mod tests {
    use super::{Config, LOADS, parse, text};

    fn answer(instructions: u32) -> String {
        let line = |(name, ..): (&str, &str, f64)| format!("op {name} {instructions} 1 1 5000\n");
        LOADS.map(line).concat() + "done\n"
    }

    #[test]
    fn each_ratio_is_compared_with_its_own_goal() {
        let outcomes = [(Config::Bare, 1000), (Config::Dsm, 1040)]
            .map(|(config, instructions)| parse(config, &[], &answer(instructions)).unwrap());
        let text = text(&outcomes);
        assert!(text.contains("1.040  1.03 missed") && text.contains("1.040  1.05 met"));
    }

    #[test]
    fn an_answer_without_one_of_the_loads_is_refused() {
        let answer = answer(1000).replace("op redis", "op other");
        for only in [&[][..], &["redis".into()]] {
            let error = parse(Config::Bare, only, &answer).unwrap_err();
            assert!(error.contains("redis"));
        }
        assert!(parse(Config::Bare, &["unbound".into()], &answer).is_ok());
    }
}
