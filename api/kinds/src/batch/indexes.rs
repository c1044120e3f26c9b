//! Indexes of a job's pods, told in short: `1,3-5`.
//!
//! Source: k8s.io/kubernetes `pkg/apis/batch/validation/validation.go` (`validateIndexesFormat`).

use fairlead_api::text::quote;

/// First and last of a row of indexes.
type Interval = (i64, i64);

fn interval(text: &str, count: i64) -> Result<Interval, String> {
    let limit = |text: &str| match text.parse::<i64>() {
        Err(_) => Err(format!("cannot convert string to integer for index: {}", quote(text))),
        Ok(index) if index >= count => Err(format!("too large index: {}", quote(text))),
        Ok(index) => Ok(index),
    };
    let limits: Vec<&str> = text.split('-').collect();
    match limits[..] {
        [only] => limit(only).map(|only| (only, only)),
        [first, last] => match (limit(first)?, limit(last)?) {
            (first, last) if first >= last => Err(disorder(first, last)),
            limits => Ok(limits),
        },
        _ => {
            let said = "violates the requirement that an index interval can have at most two parts separated by '-'";
            Err(format!("the fragment {} {said}", quote(text)))
        }
    }
}

fn disorder(previous: i64, current: i64) -> String {
    format!("non-increasing order, previous: {previous}, current: {current}")
}

/// How many indexes a text tells, all below `count` and in order.
pub(super) fn total(text: &str, count: i64) -> Result<i64, String> {
    let (mut total, mut previous) = (0, None);
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let (first, last) = interval(part, count)?;
        if let Some(previous) = previous.filter(|previous| *previous >= first) {
            return Err(disorder(previous, first));
        }
        total += last - first + 1;
        previous = Some(last);
    }
    Ok(total)
}

/// The first index that both texts tell; what is malformed in them is judged elsewhere.
pub(super) fn overlap(one: &str, other: &str, count: i64) -> Option<i64> {
    let all = |text: &str| text.split(',').filter_map(|part| interval(part, count).ok()).collect::<Vec<_>>();
    let (one, other) = (all(one), all(other));
    let (mut one, mut other) = (one.iter().peekable(), other.iter().peekable());
    while let (Some((first, last)), Some((from, to))) = (one.peek(), other.peek()) {
        if first <= to && from <= last {
            return Some(*first.max(from));
        }
        if first <= from {
            one.next()
        } else {
            other.next()
        };
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_are_counted_and_disorder_is_told() {
        for (text, expected) in [
            ("", Ok(0)),
            ("1,3-5", Ok(4)),
            ("1,1", Err("non-increasing order, previous: 1, current: 1")),
            ("5-3", Err("non-increasing order, previous: 5, current: 3")),
            ("10", Err("too large index: \"10\"")),
            ("a", Err("cannot convert string to integer for index: \"a\"")),
            (
                "1-2-3",
                Err(
                    "the fragment \"1-2-3\" violates the requirement that an index interval can have at most two parts \
                     separated by '-'",
                ),
            ),
        ] {
            assert_eq!(total(text, 10), expected.map_err(ToOwned::to_owned), "{text}");
        }
    }

    #[test]
    fn overlaps_are_found_where_they_begin() {
        for (one, other, expected) in
            [("0-2,7", "3-6", None), ("0-2,7", "3-9", Some(7)), ("x,4", "4", Some(4)), ("", "1", None)]
        {
            assert_eq!(overlap(one, other, 10), expected, "{one} {other}");
        }
    }
}
