//! Readable names for the symbols of Rust code.

use std::process::Command;

/// Demangles with `c++filt`, which also knows Rust's names. A module's name in brackets stays at the end.
pub fn demangle<'a>(symbols: impl Iterator<Item = &'a String>) -> Result<Vec<String>, String> {
    let split = |symbol: &'a String| symbol.split_at(symbol.find('[').unwrap_or(symbol.len()));
    let (names, modules): (Vec<_>, Vec<_>) = symbols.map(split).unzip();
    let run = Command::new("c++filt")
        .args(["--no-verbose", "--"])
        .args(&names)
        .output()
        .map_err(|e| format!("c++filt cannot be started: {e}; install it with: make setup"))?;
    let demangled = String::from_utf8_lossy(&run.stdout);
    if !run.status.success() || demangled.lines().count() != names.len() {
        return Err(format!("c++filt failed ({})", run.status));
    }
    let join = |(name, module)| format!("{name}{module}");
    Ok(demangled.lines().zip(modules).map(join).collect())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_keeps_its_module() {
        let symbols =
            ["_RNvNtCsb5MLIFMWygY_6kernel5error9to_result[dsm]", "kfree"].map(String::from);
        assert_eq!(
            super::demangle(symbols.iter()).unwrap(),
            ["kernel::error::to_result[dsm]", "kfree"]
        );
    }
}
