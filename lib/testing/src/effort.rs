//! How much a test tries. It has no dependencies, so the tests of libraries can include this file.

/// Chooses a number of cases or a size: `thorough` if `DSI_THOROUGH=1` is set, and otherwise `quick`.
pub fn effort<T>(quick: T, thorough: T) -> T {
    match std::env::var_os("DSI_THOROUGH") {
        Some(value) if value == "1" => thorough,
        _ => quick,
    }
}
