//! Floating-point numbers in the saved state, bit for bit.

use blockdb::unstable::system::BinaryField;

pub fn encode(values: &[f32], out: &mut Vec<u8>) {
    values.iter().for_each(|value| value.to_bits().encode_to(out));
}

pub fn decode<const N: usize>(input: &mut &[u8]) -> Option<[f32; N]> {
    let mut values = [0.0; N];
    for value in &mut values {
        *value = f32::from_bits(BinaryField::decode_from(input)?);
    }
    Some(values)
}
