//! How thorough a test is. This file has no dependencies, so the tests of libraries can include it.

/// Chooses a number of cases or a size: `thorough` if `DSI_THOROUGH=1` is set, and otherwise `quick`.
pub fn effort<T>(quick: T, thorough: T) -> T {
    match std::env::var_os("DSI_THOROUGH") {
        Some(value) if value == "1" => thorough,
        _ => quick,
    }
}
