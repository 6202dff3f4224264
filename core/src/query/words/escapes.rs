//! Decodes the escapes that hide words in log lines. The result is stored in indexes, so the rules must not change.
//!
//! `C:\new` has no line break, and `100%ad` has no escape. So a search reads a text both as it is and decoded.

/// The beginning of a control sequence of terminals (ECMA-48), also as programs and syslog print it.
const CONTROL_SEQUENCE_STARTS: [&str; 7] =
    ["\x1b[", r"\u001b[", r"\u001B[", r"\x1b[", r"\033[", r"\e[", "#033["];

/// The text without colour codes, and with `%2F`, `\n` and `\u00e9` decoded. `None` if it has no such parts.
pub(super) fn decode_escapes(text: &str) -> Option<String> {
    let mut bytes = Vec::new();
    let mut copied = 0;
    for (at, byte) in text.bytes().enumerate() {
        if !matches!(byte, 0x1b | b'\\' | b'%' | b'#') || at < copied {
            continue;
        }
        let rest = &text[at..];
        let sequence = control_sequence_len(rest);
        let percent = parse_hex(rest, "%", 2);
        let escape = backslash_escape(rest);
        let Some(length) = sequence.or(percent.map(|_| 3)).or(escape.map(|it| it.1)) else {
            continue;
        };
        bytes.extend_from_slice(&text.as_bytes()[copied..at]);
        copied = at + length;
        if sequence.is_some() {
            // A code separates two words, but adds nothing to the punctuation between them.
            let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || !byte.is_ascii();
            let sides = [bytes.last(), text.as_bytes().get(copied)];
            let is_between = sides.iter().all(|side| side.is_some_and(is_letter));
            bytes.extend(is_between.then_some(b' '));
        } else if let Some((character, _)) = escape {
            bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        bytes.extend(percent.map(|byte| byte as u8));
    }
    (copied > 0).then(|| String::from_utf8_lossy(&bytes).into_owned() + &text[copied..])
}

/// The length of the control sequence at the start of `text`.
fn control_sequence_len(text: &str) -> Option<usize> {
    let parameters = CONTROL_SEQUENCE_STARTS.iter().find_map(|start| text.strip_prefix(start))?;
    let last = parameters.trim_start_matches(|it| matches!(it, '0'..='?'));
    last.starts_with(|it: char| it.is_ascii_alphabetic()).then(|| text.len() - last.len() + 1)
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
    let digits = text.strip_prefix(prefix)?.get(..digits)?;
    digits.chars().try_fold(0, |number, digit| Some(number * 16 + digit.to_digit(16)?))
}
