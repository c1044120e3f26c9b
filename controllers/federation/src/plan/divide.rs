//! Divides replicas over clusters or zones, moving as few as possible.

use std::cmp::Reverse;

/// A cluster or a zone. Ties go to the earlier one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub(super) weight: i64,
    pub(super) current: i64,
}

/// Each part gets its exact quota rounded down or up. Rounding up goes first to those that run the replica already.
pub(super) fn by_weight(total: i64, parts: &[Part]) -> Vec<i64> {
    let is_even = parts.iter().all(|part| part.weight <= 0);
    let weight = |part: &Part| if is_even { 1 } else { i128::from(part.weight.max(0)) };
    let (sum, scaled) = (parts.iter().map(weight).sum::<i128>(), |part| i128::from(total) * weight(part));
    let mut shares: Vec<i64> = parts.iter().map(|part| (scaled(part) / sum) as i64).collect();
    let mut order: Vec<usize> = (0..parts.len()).filter(|at| scaled(&parts[*at]) % sum > 0).collect();
    order.sort_by_key(|at| Reverse((parts[*at].current > shares[*at], scaled(&parts[*at]) % sum)));
    let left = total - shares.iter().sum::<i64>();
    order.into_iter().take(left as usize).for_each(|at| shares[at] += 1);
    shares
}

/// No replica moves. New ones go by weight, which is the free capacity; fewer are taken from all in proportion.
pub(super) fn by_capacity(total: i64, parts: &[Part]) -> Vec<i64> {
    let running = parts.iter().map(|part| part.current).fold(0, i64::saturating_add);
    if total <= running {
        return by_weight(total, &Vec::from_iter(parts.iter().map(|it| Part { weight: it.current, current: 0 })));
    }
    let added = by_weight(total - running, &Vec::from_iter(parts.iter().map(|it| Part { current: 0, ..*it })));
    parts.iter().zip(added).map(|(part, added)| part.current + added).collect()
}
