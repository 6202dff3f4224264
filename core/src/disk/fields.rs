//! Binary encoding of values in files and log entries. They are little-endian and follow each other without gaps.

use std::collections::BTreeMap;

use bytes::Bytes;

/// A value with one binary form.
pub trait Field: Sized {
    /// Appends the value.
    fn put(&self, out: &mut Vec<u8>);

    /// Removes the value from the front of `from`. Returns `None` if the bytes end too early or are not such a value.
    fn take(from: &mut &[u8]) -> Option<Self>;
}

/// Implements [`Field`] for structs, whose fields are written in the given order.
macro_rules! fields {
    ($($type:ty { $($name:tt),* })*) => {$(
        impl $crate::disk::fields::Field for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::disk::fields::Field::put(&self.$name, out);)*
            }

            fn take(from: &mut &[u8]) -> Option<Self> {
                Some(Self { $($name: $crate::disk::fields::Field::take(from)?),* })
            }
        }
    )*};
}
pub(crate) use fields;

macro_rules! numbers {
    ($($number:ty)*) => {$(
        impl Field for $number {
            fn put(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }

            fn take(from: &mut &[u8]) -> Option<Self> {
                Field::take(from).map(<$number>::from_le_bytes)
            }
        }
    )*};
}
numbers!(u8 u16 u32 u64 i64);

macro_rules! tuples {
    ($(($($type:ident $at:tt),*))*) => {$(
        impl<$($type: Field),*> Field for ($($type,)*) {
            fn put(&self, out: &mut Vec<u8>) {
                $(self.$at.put(out);)*
            }

            fn take(from: &mut &[u8]) -> Option<Self> {
                Some(($($type::take(from)?,)*))
            }
        }
    )*};
}
tuples!((A 0, B 1) (A 0, B 1, C 2) (A 0, B 1, C 2, D 3) (A 0, B 1, C 2, D 3, E 4));
tuples!((A 0, B 1, C 2, D 3, E 4, F 5) (A 0, B 1, C 2, D 3, E 4, F 5, G 6));

impl<const N: usize> Field for [u8; N] {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        let (taken, rest) = from.split_first_chunk()?;
        *from = rest;
        Some(*taken)
    }
}

/// One byte, 0 or 1.
impl Field for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        u8::take(from).filter(|byte| *byte <= 1).map(|byte| byte == 1)
    }
}

/// A [`bool`], and the value if there is one.
impl<T: Field> Field for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        if bool::take(from)? { T::take(from).map(Some) } else { Some(None) }
    }
}

/// The number of items as `u32`, and the items.
impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        (0..u32::take(from)?).map(|_| T::take(from)).collect()
    }
}

/// A list with the number of its items as `u16`.
#[derive(Debug, PartialEq)]
pub struct ShortVec<T>(pub Vec<T>);

impl<T: Field> Field for ShortVec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.0.len() as u16).put(out);
        self.0.iter().for_each(|item| item.put(out));
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        (0..u16::take(from)?).map(|_| T::take(from)).collect::<Option<_>>().map(ShortVec)
    }
}

/// Like a list of its entries.
impl<K: Field + Ord, V: Field> Field for BTreeMap<K, V> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        Vec::take(from).map(|entries| entries.into_iter().collect())
    }
}

/// Like a list of its bytes.
impl Field for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        out.extend_from_slice(self);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        let length = u32::take(from)? as usize;
        let (taken, rest) = from.split_at_checked(length)?;
        *from = rest;
        Some(Bytes::copy_from_slice(taken))
    }
}

/// Like its bytes in UTF-8.
impl Field for String {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        out.extend_from_slice(self.as_bytes());
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        String::from_utf8(<Bytes as Field>::take(from)?.into()).ok()
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq)]
    struct Named {
        number: u16,
        is_new: bool,
    }
    fields!(Named { is_new, number });

    #[test]
    fn fields_are_read_as_they_were_written() {
        let map = BTreeMap::from([(7u8, Bytes::from_static(b"ab")), (9, Bytes::new())]);
        let named = Named { number: 0x0102, is_new: true };
        let value = (named, ShortVec(vec![Some(5i64), None]), vec![[1u8, 2], [3, 4]], map);
        let mut bytes = Vec::new();
        value.put(&mut bytes);
        assert_eq!(bytes[..5], [1, 2, 1, 2, 0]);
        let length = bytes.len();
        bytes.push(0xff);
        let mut rest = &bytes[..];
        assert_eq!(Field::take(&mut rest), Some(value));
        assert_eq!(rest, [0xff]);
        for truncated_len in 0..length {
            type Value = (Named, ShortVec<Option<i64>>, Vec<[u8; 2]>, BTreeMap<u8, Bytes>);
            assert_eq!(Value::take(&mut &bytes[..truncated_len]), None, "{truncated_len}");
        }
    }
}
