//! Decoder for deterministic CBOR (RFC 8949 section 4.2.1), limited to the types that the database's formats use. It
//! rejects every encoding that is not the deterministic one: heads that could be shorter, indefinite lengths, and map
//! keys that are not in ascending order.

/// A data item.
#[derive(Clone, Debug, PartialEq)]
pub enum Item<'a> {
    /// An integer.
    Number(i128),
    /// A byte string.
    Bytes(&'a [u8]),
    /// A text string.
    Text(&'a str),
    /// An array.
    Array(Vec<Item<'a>>),
    /// A map. Its keys are in ascending order of their encoded bytes.
    Map(Vec<(Item<'a>, Item<'a>)>),
    /// A tag and its content.
    Tag(u64, Box<Item<'a>>),
    /// null.
    Null,
}

/// Maximum nesting. No format of the database nests this deep.
const DEPTH_MAX: usize = 8;

/// Decodes `bytes`, which must hold exactly one item.
pub fn read(bytes: &[u8]) -> Option<Item<'_>> {
    let mut rest = bytes;
    let item = read_item(&mut rest, DEPTH_MAX)?;
    rest.is_empty().then_some(item)
}

/// Decodes the first item of an array of two. The second one can be of any type.
pub fn first_of_two(bytes: &[u8]) -> Option<Item<'_>> {
    let mut rest = bytes.strip_prefix(&[0x82])?;
    let first = read_item(&mut rest, DEPTH_MAX)?;
    (!rest.is_empty()).then_some(first)
}

fn take<'a>(rest: &mut &'a [u8], count: u64) -> Option<&'a [u8]> {
    let (taken, behind) = rest.split_at_checked(usize::try_from(count).ok()?)?;
    *rest = behind;
    Some(taken)
}

/// Reads the argument of a head. It must use the shortest encoding.
fn read_argument(rest: &mut &[u8], short: u8) -> Option<u64> {
    if short < 24 {
        return Some(u64::from(short));
    }
    let (width, too_small) = match short {
        24 => (1, 23),
        25 => (2, 0xff),
        26 => (4, 0xffff),
        27 => (8, 0xffff_ffff),
        _ => return None,
    };
    let number = take(rest, width)?.iter().fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte));
    (number > too_small).then_some(number)
}

fn read_item<'a>(rest: &mut &'a [u8], depth: usize) -> Option<Item<'a>> {
    let depth = depth.checked_sub(1)?;
    let first = take(rest, 1)?[0];
    if first == 0xf6 {
        return Some(Item::Null);
    }
    let argument = read_argument(rest, first & 0x1f)?;
    Some(match first >> 5 {
        0 => Item::Number(i128::from(argument)),
        1 => Item::Number(-1 - i128::from(argument)),
        2 => Item::Bytes(take(rest, argument)?),
        3 => Item::Text(std::str::from_utf8(take(rest, argument)?).ok()?),
        4 => Item::Array((0..argument).map(|_| read_item(rest, depth)).collect::<Option<_>>()?),
        5 => {
            let mut fields: Vec<_> = Vec::new();
            let mut before: &[u8] = &[];
            for _ in 0..argument {
                let start = *rest;
                let name = read_item(rest, depth)?;
                let encoded = &start[..start.len() - rest.len()];
                if encoded <= before {
                    return None;
                }
                before = encoded;
                fields.push((name, read_item(rest, depth)?));
            }
            Item::Map(fields)
        }
        6 => Item::Tag(argument, Box::new(read_item(rest, depth)?)),
        _ => return None,
    })
}

impl<'a> Item<'a> {
    /// Returns an unsigned 64-bit integer.
    pub fn unsigned(&self) -> Option<u64> {
        if let Item::Number(number) = self { u64::try_from(*number).ok() } else { None }
    }

    /// Returns a signed 64-bit integer.
    pub fn signed(&self) -> Option<i64> {
        if let Item::Number(number) = self { i64::try_from(*number).ok() } else { None }
    }

    /// Returns a byte string.
    pub fn bytes(&self) -> Option<&'a [u8]> {
        if let Item::Bytes(bytes) = self { Some(bytes) } else { None }
    }

    /// Returns a byte string of length `N`.
    pub fn fixed<const N: usize>(&self) -> Option<[u8; N]> {
        self.bytes()?.try_into().ok()
    }

    /// Returns a text string.
    pub fn text(&self) -> Option<&'a str> {
        if let Item::Text(text) = self { Some(text) } else { None }
    }

    /// Returns the items of an array.
    pub fn array(&self) -> Option<&[Item<'a>]> {
        if let Item::Array(items) = self { Some(items) } else { None }
    }

    /// Returns the entries of a map.
    pub fn map(&self) -> Option<&[(Item<'a>, Item<'a>)]> {
        if let Item::Map(fields) = self { Some(fields) } else { None }
    }

    /// Returns `Some(None)` for null, and otherwise the result of `read`. Returns `None` if `read` fails.
    pub fn optional<T>(&self, read: impl FnOnce(&Self) -> Option<T>) -> Option<Option<T>> {
        if *self == Item::Null { Some(None) } else { read(self).map(Some) }
    }
}
