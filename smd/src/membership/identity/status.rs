//! Distinguishes a server's refusal from a request that no server has decided.

use tonic::{Code, Status};

/// Whether the status means that no server has answered.
pub(super) fn is_lost(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::Unknown | Code::Cancelled
    )
}

/// The error message for a failed request.
pub(super) fn describe(status: &Status) -> String {
    let what = if is_lost(status) {
        "the server is unavailable or the connection was lost"
    } else {
        "the server refused the request"
    };
    format!("{what}: {}", status.message())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_connection_is_not_called_a_refusal() {
        assert_eq!(
            describe(&Status::unknown("transport error")),
            "the server is unavailable or the connection was lost: transport error"
        );
        assert_eq!(
            describe(&Status::permission_denied("the token has expired")),
            "the server refused the request: the token has expired"
        );
    }
}
