//! Bytes as hexadecimal digits (RFC 4648 section 8).

/// Returns two lowercase digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        text.push(char::from(DIGITS[usize::from(byte >> 4)]));
        text.push(char::from(DIGITS[usize::from(byte & 0x0f)]));
    }
    text
}

/// The inverse of [`hex`], which also reads capital letters. Returns `None` for any other character, and for an odd
/// number of digits.
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    let parse_digit = |byte: u8| char::from(byte).to_digit(16);
    let parse_byte = |pair: &[u8]| match *pair {
        [high, low] => Some(((parse_digit(high)? << 4) | parse_digit(low)?) as u8),
        _ => None,
    };
    text.as_bytes().chunks(2).map(parse_byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_come_back_and_other_text_is_refused() {
        assert_eq!(hex(&[0x00, 0x0a, 0xf1]), "000af1");
        let all_bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(unhex(&hex(&all_bytes)), Some(all_bytes));
        assert_eq!(unhex("0AfF"), Some(vec![0x0a, 0xff]));
        assert_eq!(unhex(""), Some(Vec::new()));
        for invalid_text in ["0", "abc", "0g", "+f", " f", "é"] {
            assert_eq!(unhex(invalid_text), None, "{invalid_text}");
        }
    }
}
