//! Tests of joining, and of blocks and documents under damage.

use crate::lines::{LINE_BYTES_MAX, Lines};
use crate::records::{FEED_BYTES, Joiner};
use crate::{block, document};

fn join(mut file: &[u8]) -> Lines {
    let (mut joiner, mut lines) = (Joiner::default(), Lines::default());
    while !file.is_empty() {
        let piece = &file[..file.len().min(FEED_BYTES)];
        file = &file[joiner.feed(piece, piece.len() == file.len(), &mut |line| lines.push(line))..];
    }
    joiner.finish(&mut |line| lines.push(line));
    lines
}

#[test]
fn parts_are_joined_per_stream_and_equal_times_are_ordered() {
    let lines = join(
        b"1970-01-01T00:00:01Z stdout P a \n1970-01-01T00:00:01Z stderr F \xff\n1970-01-01T01:00:01+01:00 stdout F b\n\
          no time\n{\"ts\":\"1970-01-01T00:00:02Z\"}\n1970-01-01T00:00:03Z stdout F\n1970-01-01T00:00:04Z stdout P end\n",
    );
    let expected: [(i64, bool, &[u8]); 6] = [
        (1_000_000_000, true, b"\xff"),
        (1_000_000_001, false, b"a b"),
        (1_000_000_002, true, b"no time"),
        (2_000_000_000, true, br#"{"ts":"1970-01-01T00:00:02Z"}"#),
        (3_000_000_000, false, b""),
        (4_000_000_000, false, b"end"),
    ];
    assert_eq!(lines.iter().map(|line| (line.time, line.is_stderr, line.text)).collect::<Vec<_>>(), expected);
}

#[test]
fn long_lines_are_truncated_and_marked() {
    let record = |tag: &str, length: usize| format!("1970-01-01T00:00:01Z stdout {tag} {}\n", "x".repeat(length));
    let file = [
        record("P", 1 << 14).repeat(200),
        record("F", 9),
        record("F", 3 << 20),
        record("F", LINE_BYTES_MAX),
        record("F", 1),
    ];
    let found: Vec<_> =
        join(file.concat().as_bytes()).iter().map(|line| (line.text.len(), line.is_truncated)).collect();
    assert_eq!(found, [(LINE_BYTES_MAX, true), (LINE_BYTES_MAX, true), (LINE_BYTES_MAX, false), (1, false)]);
}

#[test]
fn a_damaged_or_torn_block_costs_only_itself() {
    let lines = join(b"one\ntwo\n");
    let (mut encoder, mut decoder) = (block::Encoder::default(), block::Decoder::default());
    let [first, middle, last] = [0, 2, 4].map(|number| encoder.encode(number, &lines).unwrap().to_vec());
    for at in 0..middle.len() {
        let mut flipped = middle.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &middle[..at]] {
            let file = [&first[..], damaged, &last[..]].concat();
            let found: Vec<_> = block::scan(&file)
                .map(|block| (decoder.decode(&block, join(b"earlier\n")).unwrap(), block.numbers))
                .collect();
            assert_eq!(found, [(lines.clone(), 0..2), (lines.clone(), 4..6)], "{at}");
        }
    }
}

#[test]
fn a_document_is_checked_against_its_version_and_checksum() {
    assert_eq!(document::encode(b"123456789"), b"fairlead-logs 1 e3069283\n123456789");
    assert_eq!(document::decode(b"fairlead-logs 1 e3069283\n123456789"), Some(&b"123456789"[..]));
    for file in ["", "fairlead-logs 2 e3069283\n123456789", "fairlead-logs 1 e3069283\n12345678"] {
        assert_eq!(document::decode(file.as_bytes()), None);
    }
}
