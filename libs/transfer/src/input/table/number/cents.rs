//! A short way to read the most common amounts, such as `-$1,200.50`. It needs no memory, and gives the results of the general reader.

use super::{DIGITS_KEPT, Decimal, GROUP_DIGITS};

/// An amount with two decimals.
pub struct Cents {
    pub value: f64,
    pub decimal: Decimal,
    /// A number below 64. Amounts with the same one show the same about their column.
    pub form: u32,
}

/// Returns `None` if the general reader has to decide.
pub fn cents(text: &str) -> Option<Cents> {
    let [whole @ .., mark @ (b'.' | b','), tens @ b'0'..=b'9', ones @ b'0'..=b'9'] =
        text.as_bytes()
    else {
        return None;
    };
    let decimal = if *mark == b'.' { Decimal::Point } else { Decimal::Comma };
    let is_negative = whole.starts_with(b"-");
    let whole = &whole[usize::from(is_negative)..];
    let mut currencies = (0..).zip(["$", "€", "£", ""]);
    let (currency, whole) = currencies
        .find_map(|(number, sign)| Some((number, whole.strip_prefix(sign.as_bytes())?)))?;
    if !matches!(whole, [b'0'] | [b'1'..=b'9', ..]) || whole.len() + 2 > DIGITS_KEPT {
        return None;
    }
    let group_mark = decimal.other().mark() as u8;
    let is_grouped = matches!(whole, [.., mark, _, _, _] if *mark == group_mark);
    let mut units = 0;
    for (at, byte) in whole.iter().enumerate() {
        let is_between_groups = is_grouped && (whole.len() - at).is_multiple_of(GROUP_DIGITS + 1);
        match is_between_groups {
            true if *byte == group_mark => {}
            false if byte.is_ascii_digit() => units = units * 10 + u64::from(byte - b'0'),
            _ => return None,
        }
    }
    // Both numbers are exact floats, so the quotient is the float that is nearest to the amount.
    let value = (units * 100 + u64::from((tens - b'0') * 10 + (ones - b'0'))) as f64 / 100.0;
    let traits = [is_negative, is_grouped, *ones == b'0', decimal == Decimal::Comma];
    let form = traits.into_iter().fold(currency, |form, it| form * 2 + u32::from(it));
    Some(Cents { value: if is_negative { -value } else { value }, decimal, form })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::input::number::amount;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn the_short_way_agrees_with_the_general_reader(text in "-?[$€]?[0-9]{0,4}([.,]?[0-9]{3}){0,4}[.,][0-9]{2}") {
            if let Some(cents) = cents(&text) {
                let general = amount(&text).read(cents.decimal).and_then(|it| it.json.parse().ok());
                prop_assert_eq!(general.map(f64::to_bits), Some(cents.value.to_bits()));
            }
        }
    }
}
