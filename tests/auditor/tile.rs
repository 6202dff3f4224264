//! Tile paths, bundle paths and bundle contents, as specified by C2SP tlog-tiles.

/// Parses a path into level (`None` for entries), index and width.
pub fn parse_path(text: &str) -> Option<(Option<u8>, u64, u64)> {
    let (text, width) = match text.rsplit_once(".p/") {
        Some((text, width)) => {
            (text, parse_canonical_decimal(width).filter(|width| (1..256).contains(width))?)
        }
        None => (text, 256),
    };
    let mut parts = text.split('/');
    if parts.next() != Some("tile") {
        return None;
    }
    let level = match parts.next()? {
        "entries" => None,
        level => {
            Some(u8::try_from(parse_canonical_decimal(level)?).ok().filter(|level| *level < 64)?)
        }
    };
    let groups: Vec<&str> = parts.collect();
    let (last, others) = groups.split_last()?;
    let mut digits = String::new();
    for group in others {
        digits.push_str(require_three_digits(group.strip_prefix('x')?)?);
    }
    digits.push_str(require_three_digits(last)?);
    let has_leading_zero_group = !others.is_empty() && digits.starts_with("000");
    let index = digits.parse().ok().filter(|index| *index < 1 << 56 && !has_leading_zero_group)?;
    Some((level, index, width))
}

fn require_three_digits(digits: &str) -> Option<&str> {
    (digits.len() == 3 && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some(digits)
}

fn parse_canonical_decimal(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number: &u64| number.to_string() == text)
}

/// Splits a bundle into its entries. It must contain exactly `width` entries.
pub fn split_bundle(mut bytes: &[u8], width: u64) -> Option<Vec<Vec<u8>>> {
    let mut entries = Vec::new();
    while let [high, low, rest @ ..] = bytes {
        let length = usize::from(*high) * 256 + usize::from(*low);
        entries.push(rest.get(..length)?.to_vec());
        bytes = &rest[length..];
    }
    (bytes.is_empty() && entries.len() as u64 == width).then_some(entries)
}
