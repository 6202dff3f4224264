//! A short way to read the most common amounts, such as `-$1,200.50`. It needs no memory, and gives the results of the general reader.

use super::{DecimalSeparator, F64_EXACT_DIGITS, GROUP_DIGITS};

/// The last one fits each amount.
const CURRENCY_SIGNS: [&str; 4] = ["$", "€", "£", ""];

/// An amount with two decimals.
pub struct CentAmount {
    pub value: f64,
    pub decimal_mark: DecimalSeparator,
    pub has_currency: bool,
    /// A number below 64. Amounts with the same one show the same about their column.
    pub notation_id: u32,
}

/// Returns `None` if the general reader has to decide.
pub fn parse_cents(text: &str) -> Option<CentAmount> {
    let [integer_part @ .., mark @ (b'.' | b','), tens @ b'0'..=b'9', ones @ b'0'..=b'9'] =
        text.as_bytes()
    else {
        return None;
    };
    let decimal_mark =
        if *mark == b'.' { DecimalSeparator::Point } else { DecimalSeparator::Comma };
    let is_negative = integer_part.starts_with(b"-");
    let integer_part = &integer_part[usize::from(is_negative)..];
    let mut currencies = (0..).zip(CURRENCY_SIGNS);
    let (currency_index, integer_part) = currencies
        .find_map(|(number, sign)| Some((number, integer_part.strip_prefix(sign.as_bytes())?)))?;
    if !matches!(integer_part, [b'0'] | [b'1'..=b'9', ..])
        || integer_part.len() + 2 > F64_EXACT_DIGITS
    {
        return None;
    }
    let group_mark = decimal_mark.other_mark().mark() as u8;
    let is_grouped = matches!(integer_part, [.., mark, _, _, _] if *mark == group_mark);
    let mut whole_units = 0;
    for (index, byte) in integer_part.iter().enumerate() {
        let is_between_groups =
            is_grouped && (integer_part.len() - index).is_multiple_of(GROUP_DIGITS + 1);
        match is_between_groups {
            true if *byte == group_mark => {}
            false if byte.is_ascii_digit() => {
                whole_units = whole_units * 10 + u64::from(byte - b'0')
            }
            _ => return None,
        }
    }
    // Both numbers are exact floats, so the quotient is the float that is nearest to the amount.
    let value = (whole_units * 100 + u64::from((tens - b'0') * 10 + (ones - b'0'))) as f64 / 100.0;
    let notation_flags =
        [is_negative, is_grouped, *ones == b'0', decimal_mark == DecimalSeparator::Comma];
    let notation_id = notation_flags
        .into_iter()
        .fold(currency_index, |notation_id, it| notation_id * 2 + u32::from(it));
    Some(CentAmount {
        value: if is_negative { -value } else { value },
        decimal_mark,
        has_currency: currency_index < CURRENCY_SIGNS.len() as u32 - 1,
        notation_id,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::input::number::strip_accounting_notation;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn the_short_way_agrees_with_the_general_reader(text in "-?[$€]?[0-9]{0,4}([.,]?[0-9]{3}){0,4}[.,][0-9]{2}") {
            if let Some(cents) = parse_cents(&text) {
                let general = strip_accounting_notation(&text).parse(cents.decimal_mark).and_then(|it| it.json.parse().ok());
                prop_assert_eq!(general.map(f64::to_bits), Some(cents.value.to_bits()));
            }
        }
    }
}
