//! Variable-length integers of tables and ledgers (LEB128): seven bits per byte, least significant first, at most ten
//! bytes. The high bit means that another byte follows. Reading checks every bound and never panics.

/// Appends `value`.
pub(crate) fn encode(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Reads the number at `*offset` and advances `*offset` past it. Returns `None` if it is incomplete or exceeds 64
/// bits.
#[inline(always)]
pub(crate) fn decode_at(bytes: &[u8], offset: &mut usize) -> Option<u64> {
    match bytes.get(*offset) {
        Some(&byte) if byte < 0x80 => {
            *offset += 1;
            Some(u64::from(byte))
        }
        _ => match bytes.get(*offset..).and_then(|rest| rest.first_chunk::<8>()) {
            Some(word) => decode_word(u64::from_le_bytes(*word), bytes, offset),
            None => decode_bytewise(bytes, offset),
        },
    }
}

/// Like [`decode_at`], but removes the number from the front of `input`. Only numbers of one or two bytes are read inline,
/// because most numbers of a leaf are that short.
#[inline(always)]
pub(crate) fn decode_from(input: &mut &[u8]) -> Option<u64> {
    match input.split_first() {
        Some((&byte, rest)) if byte < 0x80 => {
            *input = rest;
            Some(u64::from(byte))
        }
        _ => match *input {
            [low, high, rest @ ..] if *high < 0x80 => {
                let value = u64::from(low & 0x7f) | u64::from(*high) << 7;
                *input = rest;
                Some(value)
            }
            _ => decode_long_from(input),
        },
    }
}

#[inline(never)]
fn decode_long_from(input: &mut &[u8]) -> Option<u64> {
    let mut offset = 0;
    let value = decode_at(input, &mut offset)?;
    *input = input.get(offset..)?;
    Some(value)
}

/// Decodes from eight bytes at once. The first byte with a clear high bit ends the number. The
/// groups of seven bits are then joined in pairs, in fours and in eights.
#[inline(always)]
fn decode_word(word: u64, bytes: &[u8], offset: &mut usize) -> Option<u64> {
    let stop_bits = !word & 0x8080_8080_8080_8080;
    if stop_bits == 0 {
        return decode_bytewise(bytes, offset);
    }
    let encoded_bit_count = stop_bits.trailing_zeros() + 1;
    *offset += (encoded_bit_count / 8) as usize;
    let groups = word & (u64::MAX >> (64 - encoded_bit_count)) & 0x7f7f_7f7f_7f7f_7f7f;
    let twos = (groups & 0x7f00_7f00_7f00_7f00) >> 1 | groups & 0x007f_007f_007f_007f;
    let fours = (twos & 0x3fff_0000_3fff_0000) >> 2 | twos & 0x0000_3fff_0000_3fff;
    Some((fours & 0x0fff_ffff_0000_0000) >> 4 | fours & 0x0000_0000_0fff_ffff)
}

#[cold]
fn decode_bytewise(bytes: &[u8], offset: &mut usize) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.get(*offset)?;
        *offset += 1;
        let bits = u64::from(byte & 0x7f);
        if shift == 63 && bits > 1 {
            return None;
        }
        value |= bits << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Maps signed numbers to unsigned ones, so that small absolute values stay small.
#[inline]
pub(crate) fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// The inverse of [`zigzag`].
#[inline]
pub(crate) fn unzigzag(encoded: u64) -> i64 {
    (encoded >> 1) as i64 ^ -((encoded & 1) as i64)
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    /// Returns the first number and its length, after checking that both ways to read it agree.
    fn decode_both_ways(bytes: &[u8]) -> Option<(u64, usize)> {
        let mut offset = 0;
        let mut rest = bytes;
        let decoded = decode_at(bytes, &mut offset).map(|value| (value, offset));
        assert_eq!(decode_from(&mut rest).map(|value| (value, bytes.len() - rest.len())), decoded);
        decoded
    }

    #[test]
    fn every_number_comes_back_and_longer_ones_are_refused() {
        let powers = (0..64).flat_map(|bit| [(1u64 << bit) - 1, 1 << bit, (1 << bit) | 0x5a5a]);
        for value in powers.chain([300, u64::MAX - 1, u64::MAX]) {
            let mut bytes = Vec::new();
            encode(&mut bytes, value);
            assert_eq!(decode_both_ways(&bytes), Some((value, bytes.len())));
            assert_eq!(
                decode_both_ways(&[&bytes[..], &[0xff; 8]].concat()),
                Some((value, bytes.len()))
            );
            assert_eq!(decode_both_ways(&bytes[..bytes.len() - 1]), None);
            assert_eq!(unzigzag(zigzag(value as i64)), value as i64);
        }
        assert_eq!(decode_both_ways(&[0xac, 0x02]), Some((300, 2)));
        assert_eq!([0, -1, 1, -2].map(zigzag), [0, 1, 2, 3]);
        assert_eq!(decode_both_ways(&[0xff; 11]), None);
        assert_eq!(
            decode_both_ways(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2]),
            None
        );
    }
}
