//! Log lines on standard error: text for people, JSON for machines.

use std::io::{IsTerminal as _, stderr};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// One line of text per message.
    Text,
    /// One JSON object per message.
    Json,
}

/// The default log filter. openraft is off, because it logs a line for each heartbeat that an offline server misses.
const DEFAULT: &str = "info,openraft=off";

/// Starts logging, at level `info` unless `RUST_LOG` says otherwise.
pub fn start(format: LogFormat) {
    let asked = std::env::var("RUST_LOG");
    let filter = EnvFilter::builder()
        .with_default_directive(LevelFilter::INFO.into())
        .parse_lossy(asked.as_deref().unwrap_or(DEFAULT));
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(stderr);
    match format {
        LogFormat::Text => lines.with_ansi(stderr().is_terminal()).init(),
        LogFormat::Json => lines.json().init(),
    }
}
