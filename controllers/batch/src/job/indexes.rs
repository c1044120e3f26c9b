//! Sets of completion indexes, written as in `1,3-5,7`.

use std::fmt;

/// A set of completion indexes of an indexed Job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Indexes(
    /// Inclusive ranges, sorted, neither overlapping nor adjacent.
    Vec<(i64, i64)>,
);

impl Indexes {
    /// Parses a set. Malformed parts, and indexes from `completions` on, are dropped.
    pub fn parse(text: &str, completions: i64) -> Indexes {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (first, last) = (first.parse::<i32>().ok()?, last.parse::<i32>().ok()?);
            Some((i64::from(first), i64::from(last).min(completions.saturating_sub(1))))
        };
        Indexes::merged(text.split(',').filter_map(range).filter(|(first, last)| first <= last).collect())
    }

    fn merged(mut ranges: Vec<(i64, i64)>) -> Indexes {
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1 + 1;
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
        Indexes(ranges)
    }

    pub(super) fn with(&self, indexes: impl Iterator<Item = i64>) -> Indexes {
        Indexes::merged(self.0.iter().copied().chain(indexes.map(|index| (index, index))).collect())
    }

    pub(super) fn union(&self, other: &Indexes) -> Indexes {
        Indexes::merged([&self.0[..], &other.0[..]].concat())
    }

    pub(super) fn count(&self) -> i64 {
        self.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    pub(super) fn contains(&self, index: i64) -> bool {
        self.0.get(self.0.partition_point(|(_, last)| *last < index)).is_some_and(|(first, _)| *first <= index)
    }

    /// The indexes below `completions` that are not in the set, in order.
    pub(super) fn missing(&self, completions: i64) -> impl Iterator<Item = i64> {
        let starts = [0].into_iter().chain(self.0.iter().map(|(_, last)| last + 1));
        let ends = self.0.iter().map(|(first, _)| *first).chain([completions]);
        starts.zip(ends).flat_map(move |(start, end)| start..end.min(completions))
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (first, last)) in self.0.iter().enumerate() {
            write!(f, "{}{first}", if position == 0 { "" } else { "," })?;
            match last - first {
                0 => {}
                1 => write!(f, ",{last}")?,
                _ => write!(f, "-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_merged_clipped_and_written_as_upstream_does() {
        for (text, expected) in [("", ""), ("0-1,3", "0,1,3"), ("2,1,0,5-99", "0-2,5-9"), ("x,4-2,-1,7,12", "7")] {
            assert_eq!(Indexes::parse(text, 10).to_string(), expected);
        }
        let set = Indexes::parse("1,4-5", 10).with([2, 9].into_iter());
        assert_eq!(set.missing(10).collect::<Vec<_>>(), [0, 3, 6, 7, 8]);
        assert_eq!((set.count(), set.contains(5), set.contains(3)), (5, true, false));
    }
}
