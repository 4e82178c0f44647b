// SPDX-License-Identifier: GPL-2.0

//! Stores the keys that authenticate packet labels. Each key has an epoch, which is its number in
//! the key rotation, and two keys are kept so that both are valid during a rotation. Callers check
//! who may change the keys. Packet hooks read the copies that `nodes` makes.

use crate::refusal::Refusal;
use crate::sys::secret::Secret;

/// A key that authenticates packet labels, with its epoch (its number in the key rotation).
pub(crate) struct Key {
    /// The key's full number in the key rotation. A packet label carries only the low eight bits.
    pub(crate) epoch: u32,
    /// The secret key material.
    pub(crate) secret: Secret,
}

/// At most two keys for packet labels. Their epochs (rotation numbers) differ in the low eight
/// bits, by which a label identifies its key.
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

    /// Returns the key whose number in the key rotation is `epoch`, if it is present.
    pub(crate) fn of(&self, epoch: u32) -> Option<&Key> {
        self.iter().find(|key| key.epoch == epoch)
    }

    /// Returns the key whose number in the key rotation is `active`. If that key is missing,
    /// returns the newest one, so that a half-finished rotation does not stop traffic.
    pub(crate) fn best(&self, active: Option<u32>) -> Option<&Key> {
        active
            .and_then(|epoch| self.of(epoch))
            .or_else(|| self.iter().max_by_key(|key| key.epoch))
    }

    /// Chooses which of the two slots receives a new key. In order of preference: the slot with the
    /// same epoch, a free slot, or the slot of the older key. The key of the `active` epoch is
    /// never evicted. An error names the netlink attribute `attr`.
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

    /// Stores a key, replacing any key with the same epoch (rotation number). If two other keys are
    /// present, evicts the older one, or the newer one if the older has the epoch `active`.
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

/// This node's secrets for verifying incoming labels, and the key epoch (rotation number) that it
/// uses for outgoing labels.
pub(crate) struct Ring {
    /// The secrets from which the keys for incoming labels are derived.
    pub(crate) secrets: Keys,
    /// The epoch (rotation number) of the keys that label outgoing packets; `None` until an epoch
    /// is activated.
    pub(crate) active: Option<u32>,
}

impl Ring {
    /// Returns a `Ring` that holds no secrets and has no key selected for outgoing labels.
    pub(crate) const fn none() -> Self {
        Self {
            secrets: Keys::none(),
            active: None,
        }
    }
}
