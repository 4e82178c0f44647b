//! The label keys that a node is given: its own receive secret, and a key for each node that it may send to.
//!
//! A pair key is derived from the receiver's secret and the sender's id, so the servers store one secret per node.

use std::hash::Hasher as _;

use dsi_api::v1;
use dsi_engine::SnId as EngineSnId;
use dsi_engine::label::{Prf, pair_key};
use prost::Message as _;
use prost::bytes::Bytes;
use siphasher::sip::SipHasher24;
use zeroize::{Zeroize as _, Zeroizing};

use crate::state::{Node, NodeSecret, SnId, State};

/// The number of the field `Keys.send`.
const SEND: u32 = 3;

/// The maximum size of a `Keys.send` entry: a two-byte header for it and for each of its two fields, 16 bytes of key,
/// and two more bytes of SnID.
const PAIR_KEY: usize = 24;

/// SipHash-2-4 over little-endian words, as the kernel's `siphash_1u64` and `siphash_3u64` compute it.
#[derive(Clone, Copy, Debug)]
pub struct SipHash;

impl Prf for SipHash {
    fn siphash_u64x1(key: &[u8; 16], word: u64) -> u64 {
        let mut hasher = SipHasher24::new_with_key(key);
        hasher.write(&word.to_le_bytes());
        hasher.finish()
    }

    fn siphash_u64x3(key: &[u8; 16], words: [u64; 3]) -> u64 {
        sip(key, &words)
    }

    fn siphash_u64x4(key: &[u8; 16], words: [u64; 4]) -> u64 {
        sip(key, &words)
    }

    fn siphash_u64x6(key: &[u8; 16], words: [u64; 6]) -> u64 {
        sip(key, &words)
    }

    fn siphash_u64x7(key: &[u8; 16], words: [u64; 7]) -> u64 {
        sip(key, &words)
    }
}

fn sip(key: &[u8; 16], words: &[u64]) -> u64 {
    let mut hasher = SipHasher24::new_with_key(key);
    words
        .iter()
        .for_each(|word| hasher.write(&word.to_le_bytes()));
    hasher.finish()
}

/// Generates a random receive secret.
///
/// # Errors
/// The system's random number generator failed.
pub fn draw() -> Result<NodeSecret, getrandom::Error> {
    let mut key = Zeroizing::new([0; 16]);
    getrandom::fill(key.as_mut())?;
    Ok(NodeSecret::new(*key))
}

/// A node's keys for each valid epoch, the active one first, with its pair keys for `others`. `None` for a non-member.
///
/// The node sends to a peer with the active keys once that peer is known to verify them, and with the former keys until
/// then. A rotation therefore loses no packet, even if nodes are offline during it.
///
/// Each item is an encoded [`v1::Keys`], which is wiped when it has been sent. It is encoded key by key: 10,000
/// managers that connect at once get 10^8 keys, and allocating memory for each key would take longer than deriving it.
pub(crate) fn keys_of(state: &State, snid: SnId, others: &[&Node]) -> Option<Vec<Bytes>> {
    let own = state.nodes().get(&snid)?;
    let sender = EngineSnId::node(snid)?;
    let active = state.key_epochs().active;
    let of_epoch = |(&epoch, secret): (&u32, &NodeSecret)| {
        let mut head = v1::Keys {
            epoch,
            receive_secret: secret.as_bytes().to_vec(),
            send: Vec::new(),
            active: epoch == active,
            tunnel_epoch: state.key_epochs().tunnel_epoch(epoch),
        };
        // Allocate the maximum size at once, because growing the buffer would leave copies of the keys behind.
        let room = head.encoded_len() + others.len() * PAIR_KEY;
        let mut keys = Zeroizing::new(Vec::with_capacity(room));
        head.encode_raw(&mut *keys);
        let mut pair = v1::PairKey {
            snid: 0,
            key: vec![0; 16],
        };
        for receiver in others {
            // The kernel derives the key to itself from its own secret.
            if receiver.snid != snid
                && (epoch < active || epoch == active && receiver.takes(epoch))
                && let Some(secret) = receiver.secrets.get(&epoch)
            {
                pair.snid = receiver.snid;
                let key = pair_key::<SipHash>(secret.as_bytes(), sender);
                pair.key.copy_from_slice(&key);
                prost::encoding::message::encode(SEND, &pair, &mut *keys);
            }
        }
        head.receive_secret.zeroize();
        pair.key.zeroize();
        Bytes::from_owner(keys)
    };
    let (first, others): (Vec<_>, Vec<_>) = own.secrets.iter().partition(|it| *it.0 == active);
    Some(first.into_iter().chain(others).map(of_epoch).collect())
}

/// Decodes keys as a manager would.
#[cfg(test)]
pub fn read(keys: &[Bytes]) -> Vec<v1::Keys> {
    let read = |keys: &Bytes| v1::Keys::decode(keys.clone()).unwrap();
    keys.iter().map(read).collect()
}
