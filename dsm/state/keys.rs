// SPDX-License-Identifier: GPL-2.0

//! Stores label keys by epoch, two at a time so that both are valid during a key rotation. Callers
//! check who may change them. The packet path reads the copies that `nodes` makes.

use crate::refusal::Refusal;
use crate::sys::secret::Secret;

/// A label key and its epoch.
pub(crate) struct Key {
    /// The full epoch number. A label carries only its low eight bits.
    pub(crate) epoch: u32,
    /// The secret key material.
    pub(crate) secret: Secret,
}

/// At most two keys, whose epochs differ in the eight bits that a label carries.
pub(crate) struct Keys([Option<Key>; 2]);

impl Keys {
    /// Returns an empty set of keys.
    pub(crate) const fn none() -> Self {
        Self([None, None])
    }

    /// Iterates over the keys that are present.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Key> {
        self.0.iter().flatten()
    }

    /// Returns the key of this epoch, if it is present.
    pub(crate) fn of(&self, epoch: u32) -> Option<&Key> {
        self.iter().find(|key| key.epoch == epoch)
    }

    /// Returns the key of the `active` epoch, or else the newest key, so that a half-finished
    /// rotation does not stop traffic.
    pub(crate) fn best(&self, active: Option<u32>) -> Option<&Key> {
        active
            .and_then(|epoch| self.of(epoch))
            .or_else(|| self.iter().max_by_key(|key| key.epoch))
    }

    /// Chooses the slot for an epoch's key: that of the same epoch, a free one, or that of the
    /// older key unless it is `active`. An error names the netlink attribute `attr`.
    fn place(&self, epoch: u32, active: Option<u32>, attr: u16) -> Result<usize, Refusal> {
        if epoch == 0 {
            return Err(Refusal::EpochZero { attr });
        }
        let [a, b] = [&self.0[0], &self.0[1]].map(|key| key.as_ref().map(|key| key.epoch));
        let place = match (a, b) {
            (Some(a), _) if a == epoch => 0,
            (_, Some(b)) if b == epoch => 1,
            (None, _) => 0,
            (_, None) => 1,
            (Some(a), Some(b)) => {
                let oldest = a.min(b);
                if epoch < oldest {
                    return Err(Refusal::EpochOld {
                        attr,
                        found: epoch,
                        oldest,
                    });
                }
                let stays_a = active == Some(a) || (active != Some(b) && a > b);
                usize::from(stays_a)
            }
        };
        match if place == 0 { b } else { a } {
            Some(other) if other & 0xFF == epoch & 0xFF => Err(Refusal::EpochClash {
                attr,
                found: epoch,
                other,
            }),
            _ => Ok(place),
        }
    }

    /// Stores a key in the slot that [`Self::place`] chooses.
    pub(crate) fn set(&mut self, key: Key, active: Option<u32>, attr: u16) -> Result<(), Refusal> {
        let place = self.place(key.epoch, active, attr)?;
        if let Some(to) = self.0.get_mut(place) {
            *to = Some(key);
        }
        Ok(())
    }

    /// Returns a copy of these keys.
    pub(crate) fn duplicate(&self) -> Self {
        Self([&self.0[0], &self.0[1]].map(|key| {
            key.as_ref().map(|key| Key {
                epoch: key.epoch,
                secret: key.secret.duplicate(),
            })
        }))
    }
}

/// This node's receive secrets, and the epoch with which it labels packets.
pub(crate) struct Ring {
    /// The secrets from which the keys for incoming labels are derived.
    pub(crate) secrets: Keys,
    /// The epoch for outgoing labels; `None` until one is activated.
    pub(crate) active: Option<u32>,
}

impl Ring {
    /// Returns a key ring without secrets or an active epoch.
    pub(crate) const fn none() -> Self {
        Self {
            secrets: Keys::none(),
            active: None,
        }
    }
}
