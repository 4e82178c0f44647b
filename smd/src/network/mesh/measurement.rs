//! Measures the loss and the MTU of one path, for `dsictl net check`. No I/O.

use std::net::IpAddr;

use crate::network::mesh::message::Via;

/// Steps of the MTU search, and the sizes that each step tries. Together they resolve [`LARGEST`] to one byte.
const STEPS: u32 = 3;
const SIZES: u16 = 21;
const SMALLEST: u16 = 128;
const LARGEST: u16 = 9216;
/// Small probes to each address in a step, which measure the loss.
const SMALL: usize = 4;

/// A probe's route, destination and IP packet size.
pub(super) type Attempt = (Via, IpAddr, u16);

#[derive(Debug, Default)]
pub(super) struct Measurement {
    step: u32,
    /// The size of each probe in the current step of the MTU search; `None` once the probe is answered.
    unanswered: Vec<Option<u16>>,
    pub(super) mtu: u16,
    pub(super) sent: u32,
    pub(super) lost: u32,
}

impl Measurement {
    /// Ends a step of the MTU search, and returns the next step's probes; none once the search has finished.
    pub(super) fn next_step(&mut self, via: Via, addresses: &[IpAddr]) -> Vec<Attempt> {
        let lost = self.unanswered.drain(..).filter(|size| *size == Some(0));
        self.lost += lost.count() as u32;
        let Some(first) = addresses.first().filter(|_| self.step < STEPS) else {
            return Vec::new();
        };
        self.step += 1;
        // The probes that measure the MTU have no label, because a label would add to their size.
        let large = if via == Via::Tunnel { via } else { Via::Plain };
        let (base, stride) = (self.mtu.max(SMALLEST), SIZES.pow(STEPS - self.step));
        let sizes = (1..=SIZES).map(|i| (base + i * stride).min(LARGEST));
        let mut attempts: Vec<Attempt> = sizes.map(|size| (large, *first, size)).collect();
        attempts.extend(addresses.iter().flat_map(|to| [(via, *to, 0); SMALL]));
        self.sent += (addresses.len() * SMALL) as u32;
        self.unanswered = attempts.iter().map(|attempt| Some(attempt.2)).collect();
        attempts
    }

    /// Whether the step's small probes are answered. They are sent last, so no larger one is still on its way.
    pub(super) fn is_step_complete(&self) -> bool {
        !self.unanswered.contains(&Some(0))
    }

    /// Records the answer to a probe of this step. `intact`: its labels arrived, if it had any.
    pub(super) fn answered(&mut self, index: u8, intact: bool) {
        if let Some(slot) = self.unanswered.get_mut(usize::from(index))
            && let Some(size) = slot.take_if(|size| intact || *size > 0)
        {
            self.mtu = self.mtu.max(size);
        }
    }
}
