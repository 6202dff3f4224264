//! Floating-point numbers in the saved state, bit for bit.

use blockdb::hosting::system::Field;

pub fn put(values: &[f32], out: &mut Vec<u8>) {
    values.iter().for_each(|value| value.to_bits().put(out));
}

pub fn take<const N: usize>(from: &mut &[u8]) -> Option<[f32; N]> {
    let mut values = [0.0; N];
    for value in &mut values {
        *value = f32::from_bits(Field::take(from)?);
    }
    Some(values)
}
