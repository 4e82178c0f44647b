//! Why evidence is refused, or cannot be obtained.

use dsi_engine::text::escape_unprintable;

/// A failed check. Its message never contains a token.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    check: &'static str,
    message: String,
}

const UNAVAILABLE: &str = "unavailable";

impl Refusal {
    pub(crate) fn new(check: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { check, message }
    }

    /// A provider or a cloud has given no usable answer.
    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(UNAVAILABLE, message)
    }

    /// The name of the check, such as `audience`. There are few, so it can label a metric.
    pub fn check(&self) -> &'static str {
        self.check
    }

    /// Whether nothing was decided, because a provider or a cloud has given no usable answer.
    pub fn is_unavailable(&self) -> bool {
        self.check == UNAVAILABLE
    }
}

/// Returns a [`Refusal`] of the named check, unless the condition holds.
macro_rules! require {
    ($holds:expr, $check:literal, $($message:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err($crate::Refusal::new($check, format!($($message)+)));
        }
    };
}
pub(crate) use require;

/// Another party's text, shortened and escaped for a message.
pub(crate) fn quoted(text: &str) -> String {
    const LONGEST: usize = 200;
    let short: String = text.chars().take(LONGEST).collect();
    let more = text.chars().nth(LONGEST).map_or("", |_| "…");
    format!("`{}{more}`", escape_unprintable(&short))
}
