//! Decoder for deterministic CBOR (RFC 8949 section 4.2.1), limited to the types that the database's formats use. It
//! rejects every encoding that is not the deterministic one: heads that could be shorter, indefinite lengths, and map
//! keys that are not in ascending order.

/// A data item.
#[derive(Clone, Debug, PartialEq)]
pub enum CborItem<'a> {
    /// An integer.
    Number(i128),
    /// A byte string.
    Bytes(&'a [u8]),
    /// A text string.
    Text(&'a str),
    /// An array.
    Array(Vec<CborItem<'a>>),
    /// A map. Its keys are in ascending order of their encoded bytes.
    Map(Vec<(CborItem<'a>, CborItem<'a>)>),
    /// A tag and its content.
    Tag(u64, Box<CborItem<'a>>),
    /// null.
    Null,
}

/// Maximum nesting. No format of the database nests this deep.
const DEPTH_MAX: usize = 8;

/// Decodes `bytes`, which must hold exactly one item.
pub fn decode(bytes: &[u8]) -> Option<CborItem<'_>> {
    let mut rest = bytes;
    let item = read_item(&mut rest, DEPTH_MAX)?;
    rest.is_empty().then_some(item)
}

/// Decodes the first item of an array of two. The second one can be of any type.
pub fn decode_first_of_pair(bytes: &[u8]) -> Option<CborItem<'_>> {
    let mut rest = bytes.strip_prefix(&[0x82])?;
    let first = read_item(&mut rest, DEPTH_MAX)?;
    (!rest.is_empty()).then_some(first)
}

fn take<'a>(rest: &mut &'a [u8], count: u64) -> Option<&'a [u8]> {
    let (taken, remainder) = rest.split_at_checked(usize::try_from(count).ok()?)?;
    *rest = remainder;
    Some(taken)
}

/// Reads the argument of a head. It must use the shortest encoding.
fn read_argument(rest: &mut &[u8], additional_info: u8) -> Option<u64> {
    if additional_info < 24 {
        return Some(u64::from(additional_info));
    }
    let (width, shorter_encoding_max) = match additional_info {
        24 => (1, 23),
        25 => (2, 0xff),
        26 => (4, 0xffff),
        27 => (8, 0xffff_ffff),
        _ => return None,
    };
    let number = take(rest, width)?.iter().fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte));
    (number > shorter_encoding_max).then_some(number)
}

fn read_item<'a>(rest: &mut &'a [u8], remaining_depth: usize) -> Option<CborItem<'a>> {
    let remaining_depth = remaining_depth.checked_sub(1)?;
    let initial_byte = take(rest, 1)?[0];
    if initial_byte == 0xf6 {
        return Some(CborItem::Null);
    }
    let argument = read_argument(rest, initial_byte & 0x1f)?;
    Some(match initial_byte >> 5 {
        0 => CborItem::Number(i128::from(argument)),
        1 => CborItem::Number(-1 - i128::from(argument)),
        2 => CborItem::Bytes(take(rest, argument)?),
        3 => CborItem::Text(std::str::from_utf8(take(rest, argument)?).ok()?),
        4 => CborItem::Array(
            (0..argument).map(|_| read_item(rest, remaining_depth)).collect::<Option<_>>()?,
        ),
        5 => {
            let mut fields: Vec<_> = Vec::new();
            let mut previous_key: &[u8] = &[];
            for _ in 0..argument {
                let start = *rest;
                let name = read_item(rest, remaining_depth)?;
                let encoded = &start[..start.len() - rest.len()];
                if encoded <= previous_key {
                    return None;
                }
                previous_key = encoded;
                fields.push((name, read_item(rest, remaining_depth)?));
            }
            CborItem::Map(fields)
        }
        6 => CborItem::Tag(argument, Box::new(read_item(rest, remaining_depth)?)),
        _ => return None,
    })
}

impl<'a> CborItem<'a> {
    /// Returns an unsigned 64-bit integer.
    pub fn as_u64(&self) -> Option<u64> {
        if let CborItem::Number(number) = self { u64::try_from(*number).ok() } else { None }
    }

    /// Returns a signed 64-bit integer.
    pub fn as_i64(&self) -> Option<i64> {
        if let CborItem::Number(number) = self { i64::try_from(*number).ok() } else { None }
    }

    /// Returns a byte string.
    pub fn as_bytes(&self) -> Option<&'a [u8]> {
        if let CborItem::Bytes(bytes) = self { Some(bytes) } else { None }
    }

    /// Returns a byte string of length `N`.
    pub fn as_byte_array<const N: usize>(&self) -> Option<[u8; N]> {
        self.as_bytes()?.try_into().ok()
    }

    /// Returns a text string.
    pub fn as_str(&self) -> Option<&'a str> {
        if let CborItem::Text(text) = self { Some(text) } else { None }
    }

    /// Returns the items of an array.
    pub fn as_array(&self) -> Option<&[CborItem<'a>]> {
        if let CborItem::Array(items) = self { Some(items) } else { None }
    }

    /// Returns the entries of a map.
    pub fn as_map(&self) -> Option<&[(CborItem<'a>, CborItem<'a>)]> {
        if let CborItem::Map(fields) = self { Some(fields) } else { None }
    }

    /// Returns `Some(None)` for null, and otherwise the result of `read`. Returns `None` if `read` fails.
    pub fn decode_nullable<T>(&self, read: impl FnOnce(&Self) -> Option<T>) -> Option<Option<T>> {
        if *self == CborItem::Null { Some(None) } else { read(self).map(Some) }
    }
}
