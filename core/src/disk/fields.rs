//! Binary encoding of values in files and log entries. They are little-endian and follow each other without gaps.

use std::collections::BTreeMap;

use bytes::Bytes;

/// A value with one binary form.
pub trait BinaryField: Sized {
    /// Appends the value.
    fn encode_to(&self, out: &mut Vec<u8>);

    /// Removes the value from the front of `input`. Returns `None` if the bytes end too early or are not such
    /// a value.
    fn decode_from(input: &mut &[u8]) -> Option<Self>;
}

/// Implements [`BinaryField`] for structs, whose fields are written in the given order.
macro_rules! impl_binary_field {
    ($($type:ty { $($name:tt),* })*) => {$(
        impl $crate::disk::fields::BinaryField for $type {
            fn encode_to(&self, out: &mut Vec<u8>) {
                $($crate::disk::fields::BinaryField::encode_to(&self.$name, out);)*
            }

            fn decode_from(from: &mut &[u8]) -> Option<Self> {
                Some(Self { $($name: $crate::disk::fields::BinaryField::decode_from(from)?),* })
            }
        }
    )*};
}
pub(crate) use impl_binary_field;

macro_rules! impl_for_integers {
    ($($number:ty)*) => {$(
        impl BinaryField for $number {
            fn encode_to(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }

            fn decode_from(from: &mut &[u8]) -> Option<Self> {
                BinaryField::decode_from(from).map(<$number>::from_le_bytes)
            }
        }
    )*};
}
impl_for_integers!(u8 u16 u32 u64 i64);

macro_rules! impl_for_tuples {
    ($(($($type:ident $index:tt),*))*) => {$(
        impl<$($type: BinaryField),*> BinaryField for ($($type,)*) {
            fn encode_to(&self, out: &mut Vec<u8>) {
                $(self.$index.encode_to(out);)*
            }

            fn decode_from(from: &mut &[u8]) -> Option<Self> {
                Some(($($type::decode_from(from)?,)*))
            }
        }
    )*};
}
impl_for_tuples!((A 0, B 1) (A 0, B 1, C 2) (A 0, B 1, C 2, D 3) (A 0, B 1, C 2, D 3, E 4));
impl_for_tuples!((A 0, B 1, C 2, D 3, E 4, F 5) (A 0, B 1, C 2, D 3, E 4, F 5, G 6));

impl<const N: usize> BinaryField for [u8; N] {
    fn encode_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        let (head, rest) = input.split_first_chunk()?;
        *input = rest;
        Some(*head)
    }
}

/// One byte, 0 or 1.
impl BinaryField for bool {
    fn encode_to(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        u8::decode_from(input).filter(|byte| *byte <= 1).map(|byte| byte == 1)
    }
}

/// A [`bool`], and the value if there is one.
impl<T: BinaryField> BinaryField for Option<T> {
    fn encode_to(&self, out: &mut Vec<u8>) {
        self.is_some().encode_to(out);
        self.iter().for_each(|value| value.encode_to(out));
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        if bool::decode_from(input)? { T::decode_from(input).map(Some) } else { Some(None) }
    }
}

/// The number of items as `u32`, and the items.
impl<T: BinaryField> BinaryField for Vec<T> {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.len() as u32).encode_to(out);
        self.iter().for_each(|item| item.encode_to(out));
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        (0..u32::decode_from(input)?).map(|_| T::decode_from(input)).collect()
    }
}

/// A list with the number of its items as `u16`.
#[derive(Debug, PartialEq)]
pub struct U16PrefixedVec<T>(pub Vec<T>);

impl<T: BinaryField> BinaryField for U16PrefixedVec<T> {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.0.len() as u16).encode_to(out);
        self.0.iter().for_each(|item| item.encode_to(out));
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        (0..u16::decode_from(input)?)
            .map(|_| T::decode_from(input))
            .collect::<Option<_>>()
            .map(U16PrefixedVec)
    }
}

/// Like a list of its entries.
impl<K: BinaryField + Ord, V: BinaryField> BinaryField for BTreeMap<K, V> {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.len() as u32).encode_to(out);
        for (key, value) in self {
            key.encode_to(out);
            value.encode_to(out);
        }
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        Vec::decode_from(input).map(|entries| entries.into_iter().collect())
    }
}

/// Like a list of its bytes.
impl BinaryField for Bytes {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.len() as u32).encode_to(out);
        out.extend_from_slice(self);
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        let length = u32::decode_from(input)? as usize;
        let (head, rest) = input.split_at_checked(length)?;
        *input = rest;
        Some(Bytes::copy_from_slice(head))
    }
}

/// Like its bytes in UTF-8.
impl BinaryField for String {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.len() as u32).encode_to(out);
        out.extend_from_slice(self.as_bytes());
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        String::from_utf8(<Bytes as BinaryField>::decode_from(input)?.into()).ok()
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq)]
    struct TestStruct {
        number: u16,
        is_new: bool,
    }
    impl_binary_field!(TestStruct { is_new, number });

    #[test]
    fn fields_are_read_as_they_were_written() {
        let map = BTreeMap::from([(7u8, Bytes::from_static(b"ab")), (9, Bytes::new())]);
        let test_struct = TestStruct { number: 0x0102, is_new: true };
        let value =
            (test_struct, U16PrefixedVec(vec![Some(5i64), None]), vec![[1u8, 2], [3, 4]], map);
        let mut bytes = Vec::new();
        value.encode_to(&mut bytes);
        assert_eq!(bytes[..5], [1, 2, 1, 2, 0]);
        let length = bytes.len();
        bytes.push(0xff);
        let mut rest = &bytes[..];
        assert_eq!(BinaryField::decode_from(&mut rest), Some(value));
        assert_eq!(rest, [0xff]);
        for truncated_len in 0..length {
            type Value =
                (TestStruct, U16PrefixedVec<Option<i64>>, Vec<[u8; 2]>, BTreeMap<u8, Bytes>);
            assert_eq!(Value::decode_from(&mut &bytes[..truncated_len]), None, "{truncated_len}");
        }
    }
}
