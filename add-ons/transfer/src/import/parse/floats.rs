//! Accepts floats whose 17th digit another program has rounded differently. The .NET Framework rounds twice, so it prints
//! `204.45250000000002` for the float `204.452500000000014…`. That text still identifies the float.

use blockdb::{Document, Result};

use crate::input::number;

/// The significant digits that identify each 64-bit float (IEEE 754, DBL_DECIMAL_DIG).
const F64_SIGNIFICANT_DIGITS: usize = 17;
/// With fewer decimals, the last digit could be a part of a sum of money.
const DECIMALS_MIN: usize = 5;

/// Reads a document, and counts its rounded decimals. Unless `rounds_decimals` is set, only such last digits are rounded.
pub fn read_document(text: &[u8], rounds_decimals: bool) -> Result<(Document, u64)> {
    if rounds_decimals {
        return Document::from_json_rounded(text);
    }
    Document::from_json_slice(text).map(|document| (document, 0)).or_else(|error| {
        let rounded = Document::from_json_rounded(text).ok();
        rounded.filter(|_| is_exact_except_17th_digits(&String::from_utf8_lossy(text))).ok_or(error)
    })
}

/// Whether each number in valid JSON is exact, except for its 17th digit.
fn is_exact_except_17th_digits(json: &str) -> bool {
    let json = json.replace(r"\\", "").replace(r#"\""#, "");
    let outside_strings = json.split('"').step_by(2);
    let mut numbers = outside_strings
        .flat_map(|it| it.split(|it: char| !it.is_ascii_digit() && !"+-.eE".contains(it)));
    numbers.all(|it| {
        it.parse::<f64>().is_err()
            || number::is_exactly_representable(it)
            || differs_only_in_17th_digit(it)
    })
}

fn differs_only_in_17th_digit(number: &str) -> bool {
    let mantissa = |text: &str| text.split(['e', 'E']).next().unwrap_or_default().to_owned();
    let digits = |text: &str| mantissa(text).replace(['-', '.'], "").parse::<u64>().ok();
    let nearest = number.parse::<f64>().ok().filter(|it| it.is_normal());
    let printed = nearest.and_then(|it| digits(&format!("{it:.*e}", F64_SIGNIFICANT_DIGITS - 1)));
    mantissa(number).split_once('.').is_some_and(|(_, decimals)| decimals.len() >= DECIMALS_MIN)
        && digits(number)
            .zip(printed)
            .is_some_and(|(written, printed)| written.abs_diff(printed) <= 1)
}
