//! Joins CRC-32C checksums. The crate's own function builds a matrix for each call, which is too slow to use for each record.

/// The Castagnoli polynomial, with x⁰ in the highest bit.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// x to the power of 8 × 2ⁱ: the effect of 2ⁱ further bytes.
const SHIFTS: [u32; u32::BITS as usize] = {
    let (mut shifts, mut at) = ([1 << (31 - 8); u32::BITS as usize], 1);
    while at < shifts.len() {
        shifts[at] = multiply(shifts[at - 1], shifts[at - 1]);
        at += 1;
    }
    shifts
};

/// The checksum of some bytes, and their number.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub crc: u32,
    pub bytes: u32,
}

/// The checksum of the bytes that `crc` covers, followed by those of `part`.
pub(super) fn join(crc: u32, part: Part) -> u32 {
    let shifts = SHIFTS.iter().enumerate().filter(|(bit, _)| part.bytes >> bit & 1 == 1);
    shifts.fold(crc, |crc, (_, shift)| multiply(crc, *shift)) ^ part.crc
}

const fn multiply(mut a: u32, mut b: u32) -> u32 {
    let mut product = 0;
    while a != 0 {
        product ^= b * (a >> 31);
        (a, b) = (a << 1, (b >> 1) ^ (POLYNOMIAL * (b & 1)));
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_checksums_equal_that_of_the_whole() {
        let whole: Vec<u8> = (0..70_000_u32).map(|at| (at * 7 % 251) as u8).collect();
        for cut in [0, 1, 17, 4_465, 69_999, 70_000] {
            let (first, second) = whole.split_at(cut);
            let part = Part { crc: crc32c::crc32c(second), bytes: second.len() as u32 };
            assert_eq!(join(crc32c::crc32c(first), part), crc32c::crc32c(&whole), "cut at {cut}");
        }
    }
}
