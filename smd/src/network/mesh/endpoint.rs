//! Chooses the address to which WireGuard sends a peer's packets. No I/O.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// How long each candidate address for a peer's endpoint is tried. WireGuard repeats a handshake every 5 s.
const ATTEMPT: Duration = Duration::from_secs(6);

/// The state of one peer's WireGuard endpoint. It outlives the peer's WireGuard keys and the tunnel device.
#[derive(Debug, Default)]
pub(super) struct Endpoint {
    candidates: Vec<SocketAddr>,
    /// The last endpoint that WireGuard had, which it may have learned from the peer's packets.
    last: Option<SocketAddr>,
    next: usize,
    changed: Option<Instant>,
}

impl Endpoint {
    /// Returns the endpoint to configure for the peer; `None` keeps `current`. An endpoint that WireGuard has learned
    /// from the peer's packets is kept unless the tunnel is `dead`. Any other moves to `detour`, where the peer answers.
    pub(super) fn choose(
        &mut self,
        candidates: Vec<SocketAddr>,
        current: Option<SocketAddr>,
        dead: bool,
        detour: Option<IpAddr>,
        now: Instant,
    ) -> Option<SocketAddr> {
        self.last = current.or(self.last);
        let withdrawn = |it: &SocketAddr| self.candidates.contains(it) && !candidates.contains(it);
        let tried = self.changed.is_none_or(|at| at + ATTEMPT <= now);
        let invalid = self.last.as_ref().is_none_or(withdrawn);
        if invalid || dead && tried {
            self.next = if invalid {
                0
            } else {
                self.next.wrapping_add(1)
            };
            let index = self.next.checked_rem(candidates.len());
            self.last = index.map(|index| candidates[index]);
            self.changed = Some(now);
        } else if !dead && self.last.is_some_and(|last| candidates.contains(&last)) {
            let detour = candidates.iter().find(|it| Some(it.ip()) == detour);
            self.last = detour.copied().or(self.last);
        }
        self.candidates = candidates;
        self.last.filter(|last| Some(*last) != current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses() -> [SocketAddr; 3] {
        ["10.0.0.1:1", "10.0.0.2:1", "192.0.2.1:40000"].map(|it| it.parse().unwrap())
    }

    #[test]
    fn learned_endpoint_is_kept_and_passed_to_the_next_key() {
        let ([a, b, learned], now) = (addresses(), Instant::now());
        let mut endpoint = Endpoint::default();
        assert_eq!(endpoint.choose(vec![a], None, false, None, now), Some(a));
        assert_eq!(
            endpoint.choose(vec![b], Some(learned), false, None, now),
            None
        );
        assert_eq!(
            endpoint.choose(vec![b], None, false, None, now),
            Some(learned)
        );
    }

    #[test]
    fn dead_or_withdrawn_endpoint_is_replaced() {
        let ([a, b, _], now) = (addresses(), Instant::now());
        let mut endpoint = Endpoint::default();
        assert_eq!(endpoint.choose(vec![a, b], None, false, None, now), Some(a));
        assert_eq!(endpoint.choose(vec![a, b], Some(a), true, None, now), None);
        assert_eq!(
            endpoint.choose(vec![a, b], Some(a), true, None, now + ATTEMPT),
            Some(b)
        );
        assert_eq!(
            endpoint.choose(vec![a], Some(b), false, None, now + ATTEMPT),
            Some(a)
        );
    }

    #[test]
    fn failing_endpoint_moves_to_a_link_that_answers_unless_it_was_learned() {
        let ([a, b, learned], now) = (addresses(), Instant::now());
        let mut endpoint = Endpoint::default();
        let mut choose =
            |current| endpoint.choose(vec![a, b], Some(current), false, Some(b.ip()), now);
        assert_eq!([a, b, learned].map(&mut choose), [Some(b), None, None]);
    }
}
