//! Sends netlink requests, one per argument, for scripts in guests. See `dsi_harness::netlink`.

use std::io::Write;
use std::process::ExitCode;

use dsi_harness::netlink::run;

fn main() -> ExitCode {
    let requests: Result<Vec<_>, _> = std::env::args()
        .skip(1)
        .map(|request| serde_json::from_str(&request))
        .collect();
    let requests = match requests {
        Ok(requests) => requests,
        Err(error) => {
            eprintln!(
                "dsi-netlink: {error}; usage: dsi-netlink '[\"OPERATION\", {{ATTRIBUTES}}]'..."
            );
            return ExitCode::from(2);
        }
    };
    let ended = run(&requests, false);
    // Who does not listen has the exit code.
    let _ = std::io::stdout().write_all(&ended.stdout.0);
    let _ = std::io::stderr().write_all(&ended.stderr.0);
    ended
        .code
        .and_then(|code| u8::try_from(code).ok())
        .map_or(ExitCode::FAILURE, ExitCode::from)
}
