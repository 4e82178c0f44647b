//! Validation of the names of nodes, servers and administrators.

/// Longest name of a node, server or administrator.
pub const MAX_NAME: usize = 63;

/// An invalid name of a node, server or administrator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{}` is not a valid name: use 1 to {MAX_NAME} letters, digits, `-`, `_` or `.`, beginning with a letter or digit", .0.escape_debug())]
pub struct NameError(String);

/// Checks the name of a node, server or administrator.
pub fn check_name(name: &str) -> Result<(), NameError> {
    let fits = (1..=MAX_NAME).contains(&name.len())
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
    if fits {
        Ok(())
    } else {
        Err(NameError(name.chars().take(MAX_NAME + 1).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked() {
        for good in ["munster", "a", "0", "A.b_c-d", &"x".repeat(63)] {
            assert_eq!(check_name(good), Ok(()));
        }
        for bad in ["", "-a", ".", "a b", "a/b", "ä", "a\n", &"x".repeat(64)] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }
}
