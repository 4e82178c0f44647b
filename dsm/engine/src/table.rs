// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Writes the tables of a policy image: for the compiler, and for who makes an image of another one and what has changed.
//!
//! The kernel only reads images. This is no part of dsm.ko, which is why it may allocate.

use alloc::vec;
use alloc::vec::Vec;

use crate::image::{hash, Entry, MAX_BUCKET_LEN};

/// The bucket of an entry among 2^`bits`.
pub fn bucket_of<E: Entry>(entry: &E, seed: u32, bits: u32) -> u32 {
    let (a, b) = entry.key();
    // Truncation is the point: the low bits are the bucket.
    hash(seed, a, b) as u32 & ((1_u32 << bits) - 1)
}

/// Appends the table of these entries, which come as they stand in an image, one after the other in any order: where each of the
/// 2^`bits` buckets ends, the entries by bucket and order, and zeros up to a multiple of eight. Entries that bucket and order do not
/// tell apart stay in the order in which they come.
pub fn write<E: Entry>(entries: &[u8], seed: u32, bits: u32, image: &mut Vec<u8>) {
    let entries = entries.chunks_exact(E::LEN);
    let put = |entry: &[u8], place: &mut [u8]| place.copy_from_slice(entry);
    write_with(entries, |entry| E::read(entry, 0), put, seed, bits, image);
}

/// As [`write()`], of entries in any form: `read` says what one is, and `put` fills its place with the bytes of that.
pub fn write_with<E: Entry, T: Copy>(
    entries: impl ExactSizeIterator<Item = T> + Clone,
    read: impl Fn(T) -> E,
    put: impl Fn(T, &mut [u8]),
    seed: u32,
    bits: u32,
    image: &mut Vec<u8>,
) {
    let bucket = |entry: &E| bucket_of(entry, seed, bits) as usize;
    // Where the next entry of each bucket goes, and at last where the bucket ends. No image has as many bytes as 32 bits count.
    let mut next = vec![0_u32; 1 << bits];
    for entry in entries.clone() {
        next[bucket(&read(entry))] += 1;
    }
    let mut passed = 0;
    for count in &mut next {
        passed += core::mem::replace(count, passed);
    }
    let (start, index_len, len) = (image.len(), 4 * (next.len() + 1), entries.len() * E::LEN);
    image.resize((start + index_len + len).next_multiple_of(8), 0);
    let (index, table) = image[start..][..index_len + len].split_at_mut(index_len);
    for entry in entries {
        let next = &mut next[bucket(&read(entry))];
        put(entry, &mut table[*next as usize * E::LEN..][..E::LEN]);
        *next += 1;
    }
    for (place, end) in index[4..].chunks_exact_mut(4).zip(&next) {
        place.copy_from_slice(&end.to_le_bytes());
    }

    // Few buckets of an image that was changed are out of order. They are found without a guess at where each one ends.
    let (mut at, mut before) = (0, (usize::MAX, (0, 0, 0)));
    while at < len {
        let entry = E::read(table, at);
        let (own, order) = (bucket(&entry), entry.order());
        at += E::LEN;
        if (own == before.0) & is_before(order, before.1) {
            let begin = own
                .checked_sub(1)
                .map_or(0, |other| next[other] as usize * E::LEN);
            at = next[own] as usize * E::LEN;
            sort::<E>(&mut table[begin..at]);
        }
        before = (own, order);
    }
}

/// `<` of two places in an order, without branches.
#[inline]
fn is_before(one: (u64, u64, u32), other: (u64, u64, u32)) -> bool {
    let key = |(a, b, _): (u64, u64, u32)| u128::from(a) << 64 | u128::from(b);
    (key(one) < key(other)) | (key(one) == key(other)) & (one.2 < other.2)
}

/// Sorts the entries of a bucket; equal ones keep their order.
fn sort<E: Entry>(bucket: &mut [u8]) {
    let order = |entry: &[u8]| E::read(entry, 0).order();
    // Insertion is quadratic. Long lists of ports fill such a bucket, and a delta may say that there is one for all.
    if bucket.len() > MAX_BUCKET_LEN as usize * E::LEN {
        let mut entries: Vec<&[u8]> = bucket.chunks_exact(E::LEN).collect();
        entries.sort_by_key(|entry| order(entry));
        let sorted = entries.concat();
        return bucket.copy_from_slice(&sorted);
    }
    for end in 2..=bucket.len() / E::LEN {
        for n in (1..end).rev() {
            let (left, right) = bucket[(n - 1) * E::LEN..][..2 * E::LEN].split_at_mut(E::LEN);
            if !is_before(order(right), order(left)) {
                break;
            }
            left.swap_with_slice(right);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::NetworkEntry;

    #[test]
    fn a_table_is_its_entries_in_a_stable_order() {
        let read = |entry: &[u8]| NetworkEntry::read(entry, 0);
        for (count, bits) in [
            (0, 0),
            (1, 0),
            (9, 0),
            (500, 0),
            (500, 4),
            (500, 8),
            (7, 10),
        ] {
            // Few keys and rules, so that many differ in their permissions alone.
            let byte = |n: usize| {
                let mask = [3, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 255, 0, 0, 0, 3, 0, 0, 0];
                let mask = if bits > 4 && n % 20 == 1 {
                    15
                } else {
                    mask[n % 20]
                };
                hash(1, n as u64, 0) as u8 & mask
            };
            let entries: Vec<u8> = (0..count * NetworkEntry::LEN).map(byte).collect();
            let bucket = |entry: &[u8]| bucket_of(&read(entry), 5, bits);
            let mut sorted: Vec<&[u8]> = entries.chunks(NetworkEntry::LEN).collect();
            sorted.sort_by_key(|entry| (bucket(entry), read(entry).order()));
            let mut expected = vec![9; 8];
            for next in 0..=1 << bits {
                let end = sorted.partition_point(|entry| bucket(entry) < next);
                expected.extend((end as u32).to_le_bytes());
            }
            expected.extend(sorted.concat());
            expected.resize(expected.len().next_multiple_of(8), 0);
            let mut image = vec![9; 8];
            write::<NetworkEntry>(&entries, 5, bits, &mut image);
            assert_eq!(image, expected, "{count} entries, {bits} bits");
        }
    }
}
