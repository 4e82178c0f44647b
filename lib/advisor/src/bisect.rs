// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the few items that make an expensive check fail, such as the rules with which a policy does not parse.

/// Calls `attempt` with all items, and wherever that fails with each half, in order. Returns the position and the error
/// of each item that fails alone.
pub(crate) fn failures<T, E>(
    items: &[T],
    mut attempt: impl FnMut(&[T]) -> Result<(), E>,
) -> Vec<(usize, E)> {
    let mut failed = Vec::new();
    let mut waiting = Vec::from_iter((!items.is_empty()).then_some(0..items.len()));
    while let Some(range) = waiting.pop() {
        match attempt(&items[range.clone()]) {
            Ok(()) => {}
            Err(error) if range.len() == 1 => failed.push((range.start, error)),
            Err(_) => {
                let middle = range.start.midpoint(range.end);
                waiting.extend([middle..range.end, range.start..middle]);
            }
        }
    }
    failed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_failures_take_few_attempts_and_every_other_item_passes_once() {
        for (bad, most_attempts) in [(&[][..], 1), (&[700], 21), (&[0, 1, 1023], 61)] {
            let items = Vec::from_iter(0..1024);
            let mut attempts = 0;
            let mut passed = Vec::new();
            let failed = failures(&items, |some| {
                attempts += 1;
                if let Some(item) = some.iter().find(|item| bad.contains(*item)) {
                    return Err(*item);
                }
                passed.extend_from_slice(some);
                Ok(())
            });
            assert_eq!(
                failed,
                Vec::from_iter(bad.iter().map(|item| (*item, *item)))
            );
            assert!(
                passed
                    .iter()
                    .eq(items.iter().filter(|item| !bad.contains(*item)))
            );
            assert!(attempts <= most_attempts, "{attempts}");
        }
    }
}
