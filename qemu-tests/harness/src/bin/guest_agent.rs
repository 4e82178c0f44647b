//! The program in each guest that serves the harness's requests. See `dsi_harness::protocol`.

fn main() -> std::process::ExitCode {
    match dsi_harness::agent::serve() {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("dsi-guest-agent: {error}");
            std::process::ExitCode::FAILURE
        }
    }
}
