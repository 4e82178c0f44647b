//! The manager's own lookups, for a program that has kept an address for long, or has it from `/etc/hosts`.

use std::collections::HashMap;
use std::net::ToSocketAddrs;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use crate::network::hosts::answer::Answer;

/// A zone causes lookups at most this often, so that a program that keeps trying a forbidden address seldom waits.
const PAUSE: Duration = Duration::from_secs(10);
/// The most threads that look up the names of one zone.
const THREADS: usize = 8;

/// The lookups that one unknown address has caused.
struct Round {
    began: Instant,
    /// The number of its threads that have not ended.
    running: usize,
}

/// A thread's answer, or its end.
type Found = (u32, Option<Answer>);

pub(super) struct Lookups {
    rounds: HashMap<u32, Round>,
    found: (Sender<Found>, Receiver<Found>),
}

impl Default for Lookups {
    fn default() -> Self {
        Self {
            rounds: HashMap::new(),
            found: channel(),
        }
    }
}

impl Lookups {
    pub(super) fn is_running(&self, zone: u32) -> bool {
        self.rounds.get(&zone).is_some_and(|it| it.running > 0)
    }

    /// Lets every zone start again, after its names have changed.
    pub(super) fn end_pauses(&mut self) {
        self.rounds.retain(|_, it| it.running > 0);
    }

    /// Starts to look up a zone's names, unless that was done lately.
    pub(super) fn start(&mut self, zone: u32, now: Instant, names: impl FnOnce() -> Vec<String>) {
        let is_recent = |it: &Round| it.running > 0 || now < it.began + PAUSE;
        if self.rounds.get(&zone).is_some_and(is_recent) {
            return;
        }
        let (names, mut running) = (names(), 0);
        for first in 0..names.len().min(THREADS) {
            let share = Vec::from_iter(names.iter().skip(first).step_by(THREADS).cloned());
            let found = self.found.0.clone();
            let spawned = thread::Builder::new().name("lookup".into()).spawn(move || {
                for answer in share
                    .into_iter()
                    .filter_map(look_up)
                    .map(Some)
                    .chain([None])
                {
                    // It fails only when the manager stops.
                    let _ = found.send((zone, answer));
                }
            });
            running += usize::from(spawned.is_ok());
        }
        self.rounds.insert(
            zone,
            Round {
                began: now,
                running,
            },
        );
    }

    /// The answers that have arrived.
    pub(super) fn answers(&mut self) -> Vec<Answer> {
        let answers = self.found.1.try_iter().filter_map(|(zone, answer)| {
            if let Some(round) = self.rounds.get_mut(&zone).filter(|_| answer.is_none()) {
                round.running -= 1;
            }
            answer
        });
        answers.collect()
    }
}

fn look_up(name: String) -> Option<Answer> {
    let found = (name.as_str(), 0).to_socket_addrs().ok()?;
    Some(Answer {
        addresses: found.map(|it| it.ip().to_canonical()).collect(),
        name,
    })
}
