//! Writes a snapshot file from a script of any bytes, damages it, and reads it.
//!
//! ```text
//! script = piece*     piece = kind u8 | length u8 | body
//! ```
//! Kinds 1 to 4 are frames; an empty footer stands for the right one. Kind 5 is a record (key length u8 | key | value), kind 6 a
//! family by its number: so that sound files are common. Kind 0 ends the file early, and what follows is XORed into it.

use bytes::Bytes;

use super::frame::{FrameWriter, Kind};
use super::header::{Footer, family_named};
use super::{Error, FamilyCount, Reader, Scope, verify_input};
use crate::state::mvcc::Consistency;
use crate::storage::engine::Family;

/// Reads `data` as a file, and then the file that it describes.
pub(crate) fn fuzz(data: &[u8]) {
    read(data);
    let mut file = Vec::new();
    let damage = play(data, &mut file).expect("a vector takes everything");
    for (at, byte) in
        damage.chunks_exact(3).map(|piece| (usize::from(u16::from_be_bytes([piece[0], piece[1]])), piece[2]))
    {
        let bytes = file.len();
        file[at % bytes] ^= byte;
    }
    read(&file);
}

fn read(file: &[u8]) {
    let contents = verify_input("fuzz".as_ref(), std::io::Cursor::new(file), Scope::ALL);
    // Few scripts get as far as a footer, so the rows also go to the consistency check directly.
    let mut check = Consistency::new(1, |_| None, true).expect("an empty state has revision 1");
    let Ok(reader) = Reader::new("fuzz".into(), file) else { return };
    let mut last: Option<(Family, Bytes)> = None;
    let mut records = 0;
    let read = reader.drain(|block| {
        for (key, value) in block.records {
            check.row(block.family, &key, &value);
            let here = (block.family, key);
            assert!(last.as_ref().is_none_or(|last| *last < here), "records ascend");
            last = Some(here);
            records += 1;
        }
        Ok(())
    });
    drop(check.finish());
    assert!(read.is_ok() || contents.is_err(), "the contents of a damaged file are never accepted");
    if let Ok(summary) = read {
        assert_eq!(summary.records(), records, "a sound file counts right");
        assert!(summary.file_bytes == file.len() as u64 || file.starts_with(super::ZSTD_MAGIC));
    }
}

fn play<'a>(mut script: &'a [u8], file: &mut Vec<u8>) -> Result<&'a [u8], Error> {
    let mut frames = FrameWriter::new(file)?;
    let mut footer = Footer { hash: 0, families: Vec::new() };
    while let [kind, length, rest @ ..] = script {
        let (body, rest) = rest.split_at(rest.len().min(usize::from(*length)));
        script = rest;
        match kind % 7 {
            0 => break,
            1 => frames.frame(Kind::Header, body)?,
            2 => frames.frame(Kind::Family, family(body, &mut footer))?,
            3 => frames.frame(Kind::Records, body)?,
            4 if body.is_empty() => frames.frame(Kind::Footer, &footer.encode())?,
            4 => frames.frame(Kind::Footer, body)?,
            5 => frames.frame(Kind::Records, &record(body, &mut footer))?,
            _ => {
                let name = Family::ALL[body.len() % Family::ALL.len()].name();
                frames.frame(Kind::Family, family(name.as_bytes(), &mut footer))?;
            }
        }
    }
    frames.finish()?;
    Ok(script)
}

fn family<'a>(name: &'a [u8], footer: &mut Footer) -> &'a [u8] {
    footer.hash = crc32c::crc32c_append(footer.hash, name);
    footer.families.extend(family_named(name).map(|family| FamilyCount { family, records: 0, bytes: 0 }));
    name
}

fn record(body: &[u8], footer: &mut Footer) -> Vec<u8> {
    let (key_bytes, rest) = body.split_first().unwrap_or((&0, &[]));
    let (key, value) = rest.split_at(rest.len().min(usize::from(*key_bytes)));
    let record = [&(key.len() as u32).to_be_bytes()[..], &(value.len() as u32).to_be_bytes(), key, value].concat();
    footer.hash = crc32c::crc32c_append(footer.hash, &record);
    if let Some(count) = footer.families.last_mut() {
        count.records += 1;
        count.bytes += rest.len() as u64;
    }
    record
}

#[test]
fn a_script_can_describe_a_valid_file_with_records() {
    let (script, mut file) = ([&[1, 42][..], &[0; 42], b"\x06\0\x05\x04\x01abc\x04\0"].concat(), Vec::new());
    play(&script, &mut file).unwrap();
    assert_eq!(Reader::new("fuzz".into(), &file[..]).unwrap().drain(|_| Ok(())).unwrap().records(), 1);
}
