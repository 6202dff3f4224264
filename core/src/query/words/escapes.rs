//! Decodes the escapes that hide words in log lines. The result is stored in indexes, so the rules must not change.
//!
//! `C:\new` has no line break, and `100%ad` has no escape. So a search reads a text both as it is and decoded.

/// The beginning of a control sequence of terminals (ECMA-48), also as programs and syslog print it.
const CONTROL_SEQUENCE_STARTS: [&str; 7] =
    ["\x1b[", r"\u001b[", r"\u001B[", r"\x1b[", r"\033[", r"\e[", "#033["];

/// The text without colour codes, and with `%2F`, `\n` and `\u00e9` decoded. `None` if it has no such parts.
pub(super) fn decode_escapes(text: &str) -> Option<String> {
    let mut bytes = Vec::new();
    let mut copied_until = 0;
    for (offset, byte) in text.bytes().enumerate() {
        if !matches!(byte, 0x1b | b'\\' | b'%' | b'#') || offset < copied_until {
            continue;
        }
        let rest = &text[offset..];
        let control_len = control_sequence_len(rest);
        let percent_decoded = parse_hex(rest, "%", 2);
        let escape = backslash_escape(rest);
        let Some(length) = control_len.or(percent_decoded.map(|_| 3)).or(escape.map(|it| it.1))
        else {
            continue;
        };
        bytes.extend_from_slice(&text.as_bytes()[copied_until..offset]);
        copied_until = offset + length;
        if control_len.is_some() {
            // A code separates two words, but adds nothing to the punctuation between them.
            let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || !byte.is_ascii();
            let sides = [bytes.last(), text.as_bytes().get(copied_until)];
            let is_between_letters = sides.iter().all(|side| side.is_some_and(is_letter));
            bytes.extend(is_between_letters.then_some(b' '));
        } else if let Some((character, _)) = escape {
            bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        bytes.extend(percent_decoded.map(|byte| byte as u8));
    }
    (copied_until > 0).then(|| String::from_utf8_lossy(&bytes).into_owned() + &text[copied_until..])
}

/// The length of the control sequence at the start of `text`.
fn control_sequence_len(text: &str) -> Option<usize> {
    let parameters = CONTROL_SEQUENCE_STARTS.iter().find_map(|start| text.strip_prefix(start))?;
    let after_parameters = parameters.trim_start_matches(|it| matches!(it, '0'..='?'));
    after_parameters
        .starts_with(|it: char| it.is_ascii_alphabetic())
        .then(|| text.len() - after_parameters.len() + 1)
}

/// The character and the length of the JSON escape at the start of `text`.
fn backslash_escape(text: &str) -> Option<(char, usize)> {
    match text.strip_prefix('\\')?.chars().next()? {
        'n' | 'r' | 't' => Some((' ', 2)),
        literal @ ('\\' | '/' | '"') => Some((literal, 2)),
        _ => Some((char::from_u32(parse_hex(text, r"\u", 4)?)?, 6)),
    }
}

fn parse_hex(text: &str, prefix: &str, digits: usize) -> Option<u32> {
    let hex_digits = text.strip_prefix(prefix)?.get(..digits)?;
    hex_digits.chars().try_fold(0, |number, digit| Some(number * 16 + digit.to_digit(16)?))
}
