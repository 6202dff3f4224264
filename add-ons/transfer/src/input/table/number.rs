//! The reader of numbers as people write them, for the cells of tables and for typed queries. Codes such as `007` and
//! `+49 30`, and digits beyond 64 bits, are not numbers.

mod cents;
mod currency;

use std::borrow::Cow;

use blockdb::{Document, Value};
use serde::{Deserialize, Serialize};

pub use self::cents::parse_cents;
use self::currency::{YEN_IN_SHIFT_JIS, without_currency};
pub use self::currency::{is_currency_code, is_same_currency, may_be_sign_of};

/// Significant digits that every 64-bit float preserves (IEEE 754, DBL_DIG).
const F64_EXACT_DIGITS: usize = 15;
/// Number of digits between two marks of thousands.
const GROUP_DIGITS: usize = 3;
/// Characters that separate thousands in addition to the comma or point: spaces of four widths, and apostrophes.
const THOUSANDS_SEPARATORS: [char; 6] = [' ', '\u{2009}', '\u{A0}', '\u{202F}', '\'', '\u{2019}'];

/// Invisible characters around numbers in Hebrew and Arabic text.
const TEXT_DIRECTION_MARKS: [char; 2] = ['\u{200E}', '\u{200F}'];
/// Number of letters in the code of a currency and a mark such as `CR`.
const CURRENCY_AND_MARK_LETTERS_MAX: usize = 5;
/// Words in the names of columns with sums of money.
const MONEY_WORDS: &str = "amount amt money balance debit debits credit credits withdrawal withdrawals deposit deposits inflow outflow betrag umsatz soll haben \
    belastung gutschrift saldo montant débit crédit solde importe monto importo bedrag belopp beløp beløb summa suma kwota částka összeg tutar сумма";
/// Parts of such names in languages without spaces.
const MONEY_SUBSTRINGS: &str = "金额 金額 余额 残高 入金 出金 支出 收入 금액 잔액 입금 출금";
/// Words in the names of other columns whose numbers are not versions or codes.
const QUANTITY_WORDS: &str = "price total cost fee fees gross quantity preis valor";
/// Words that only show codes at the end of a name.
const OTHER_CODE_WORDS: &str = "version invoice sku ref reference ids codes ports";

/// Whether a name has one of these words, which have spaces between them.
pub fn has_word(name: &str, words: &str) -> bool {
    name.to_lowercase()
        .split(|it: char| !it.is_alphabetic())
        .any(|word| words.split(' ').any(|it| it == word))
}

/// Whether the numbers in a field with this name identify something.
pub fn is_code_field_name(name: &str) -> bool {
    name == "#" || has_word(name, "account card id no number code konto")
}

/// The last word of a name, if it is that of codes, as in `Role IDs`. `Account balance` has none.
pub fn last_code_word(name: &str) -> Option<String> {
    let letters = name.split(|it: char| !it.is_alphabetic()).rfind(|it| !it.is_empty())?;
    // In `AccountCode`, a capital begins the word.
    let starts_word = |(offset, letter): &(usize, char)| {
        letter.is_uppercase() && letters[..*offset].ends_with(char::is_lowercase)
    };
    let start = letters.char_indices().rfind(starts_word).map_or(0, |(offset, _)| offset);
    let word = letters[start..].to_lowercase();
    let is_code =
        (is_code_field_name(&word) && word != "card") || has_word(&word, OTHER_CODE_WORDS);
    is_code.then_some(word)
}

/// Whether a field with this name has sums of money.
pub fn is_money_field_name(name: &str) -> bool {
    (has_word(name, MONEY_WORDS) && !is_code_field_name(name))
        || name.ends_with("Amount")
        || name.ends_with("Balance")
        || MONEY_SUBSTRINGS.split(' ').any(|it| name.contains(it))
}

/// Whether the numbers in a field with this name are quantities.
pub fn is_amount_field_name(name: &str) -> bool {
    is_money_field_name(name) || has_word(name, QUANTITY_WORDS)
}

/// The character before the decimals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DecimalSeparator {
    /// 12.5
    Point,
    /// 12,5
    Comma,
}

impl DecimalSeparator {
    fn mark(self) -> char {
        match self {
            DecimalSeparator::Point => '.',
            DecimalSeparator::Comma => ',',
        }
    }

    /// The name in options and messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            DecimalSeparator::Point => "point",
            DecimalSeparator::Comma => "comma",
        }
    }

    /// The character that can then separate thousands.
    pub(crate) fn other_mark(self) -> DecimalSeparator {
        match self {
            DecimalSeparator::Point => DecimalSeparator::Comma,
            DecimalSeparator::Comma => DecimalSeparator::Point,
        }
    }
}

/// A number that prints the same again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlainNumber {
    /// Number of decimals.
    pub decimals: usize,
    /// Whether the number ends with a zero that only prints with this number of decimals, as in 12.50.
    pub has_trailing_zero: bool,
    /// Whether the decimals could be thousands, as in 1,234.
    pub could_be_thousands: bool,
}

/// Parses a number that prints the same again. Returns `None` for any other text.
pub fn parse_plain(text: &str, decimal: DecimalSeparator) -> Option<PlainNumber> {
    let (integer_part, rest) = split_digits(text.strip_prefix('-').unwrap_or(text))?;
    let (fraction, exponent) = match rest.strip_prefix([decimal.mark()]) {
        Some(rest) => split_digits(rest)?,
        None => ("", rest),
    };
    if (integer_part.len() > 1 && integer_part.starts_with('0')) || text == "-0" {
        return None;
    }
    // Programs print the sign of an exponent. Without it, 12E5 may be the number of an article.
    let has_exponent = !exponent.is_empty();
    if has_exponent && !is_digits(exponent.strip_prefix(['e', 'E'])?.strip_prefix(['+', '-'])?) {
        return None;
    }
    let is_short = !has_exponent && integer_part.len() + fraction.len() <= F64_EXACT_DIGITS;
    if !is_short && !is_exactly_representable(&to_json(text, decimal)) {
        return None;
    }
    let decimals = if has_exponent { 0 } else { fraction.len() };
    Some(PlainNumber {
        decimals,
        has_trailing_zero: decimals > 1 && fraction.ends_with('0'),
        could_be_thousands: decimals == GROUP_DIGITS
            && integer_part.len() <= GROUP_DIGITS
            && integer_part != "0",
    })
}

/// Splits a text after the digits with which it begins. Returns `None` if there are none.
fn split_digits(text: &str) -> Option<(&str, &str)> {
    let count = text.bytes().take_while(u8::is_ascii_digit).count();
    (count > 0).then(|| text.split_at(count))
}

/// A number accepted by [`parse_plain`], in JSON.
pub fn to_json(text: &str, decimal: DecimalSeparator) -> Cow<'_, str> {
    match decimal {
        DecimalSeparator::Comma if text.contains(',') => Cow::Owned(text.replace(',', ".")),
        _ => Cow::Borrowed(text),
    }
}

/// The value of a number in JSON: a float if it has decimals or an exponent, and otherwise an integer.
pub fn value_from_json(json: &str) -> Option<Value> {
    match json.bytes().any(|byte| matches!(byte, b'.' | b'e' | b'E')) {
        true => json.parse().ok().map(Value::Float),
        false => json.parse().ok().map(Value::Int),
    }
}

/// Parses a number in any common notation, and returns it in JSON. Used if the type is declared: `007`, `+5`, `.5` and
/// `1,234.50` are numbers then.
pub fn parse_any_notation(text: &str, decimal: DecimalSeparator) -> Option<String> {
    let (sign, digits) = match text.strip_prefix(['-', '\u{2212}']) {
        Some(digits) => ("-", digits),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let (mantissa, exponent) = digits.split_once(['e', 'E']).unzip();
    let mantissa = mantissa.unwrap_or(digits);
    let (integer_part, fraction) = mantissa.split_once(decimal.mark()).unwrap_or((mantissa, ""));
    let integer_part = without_thousands_separators(integer_part, decimal)?;
    let has_digits = !integer_part.is_empty() || !fraction.is_empty();
    if !has_digits || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let integer_part = match integer_part.trim_start_matches('0') {
        "" => "0",
        integer_part => integer_part,
    };
    let mut json = format!("{sign}{integer_part}");
    if !fraction.is_empty() {
        json.push('.');
        json += fraction;
    }
    if let Some(exponent) = exponent {
        if !is_digits(exponent.strip_prefix(['+', '-']).unwrap_or(exponent)) {
            return None;
        }
        json.push('e');
        json += exponent;
    }
    Some(json)
}

/// An amount of money.
pub struct Amount<'a> {
    /// The text without the currency, and with a minus before it if it is negative. It may not be a number.
    pub number: Cow<'a, str>,
    pub currency: Option<&'static str>,
}

/// A number in a notation for people.
pub struct FormattedNumber {
    pub json: String,
    /// Number of decimals.
    pub decimal_places: usize,
    /// Whether it has marks between thousands.
    pub has_thousands_marks: bool,
    /// Whether the notation excludes a version, a telephone number and an address.
    pub has_amount_notation: bool,
}

impl Amount<'_> {
    /// The number, if its decimals begin with `decimal`.
    pub fn parse(&self, decimal: DecimalSeparator) -> Option<FormattedNumber> {
        let text = &*self.number;
        if !text
            .strip_suffix(decimal.mark())
            .filter(|_| text.starts_with('-'))
            .unwrap_or(text)
            .as_bytes()
            .last()?
            .is_ascii_digit()
            || text.bytes().any(|it| it.is_ascii_alphabetic())
        {
            return None;
        }
        let digits = text.trim_start_matches(['-', '+']);
        let (integer_part, fraction) = digits.split_once(decimal.mark()).unwrap_or((digits, ""));
        let is_code =
            fraction.is_empty() && integer_part.len() > 1 && integer_part.starts_with('0');
        // With these currencies, $1,200 is not a price with three decimals.
        let has_thousands = decimal == DecimalSeparator::Comma
            && fraction.len() == GROUP_DIGITS
            && matches!(
                self.currency,
                Some("$" | "£" | "¥" | "￥" | "円" | "₹" | "₩" | YEN_IN_SHIFT_JIS)
            );
        if is_code || has_thousands || text == "-0" {
            return None;
        }
        let json =
            parse_any_notation(text, decimal).filter(|json| is_exactly_representable(json))?;
        let is_grouped = !integer_part.is_empty() && !is_digits(integer_part);
        let is_marked = is_grouped || integer_part.is_empty() || digits.len() < text.len();
        let is_amount = self.currency.is_some_and(|it| it != YEN_IN_SHIFT_JIS)
            || (is_marked && !fraction.is_empty())
            || integer_part.contains([',', '\'', '\u{2019}']);
        Some(FormattedNumber {
            json,
            decimal_places: fraction.len(),
            has_thousands_marks: is_grouped,
            has_amount_notation: is_amount,
        })
    }
}

/// Removes the notations of accounting from a text: a currency, and brackets, `DR` or a minus at the end for a negative amount.
pub fn strip_accounting_notation(text: &str) -> Amount<'_> {
    let is_digit = |character: char| character.is_ascii_digit();
    let unchanged = Amount { number: Cow::Borrowed(text), currency: None };
    if text.starts_with(is_digit) && text.ends_with(is_digit) || !text.contains(is_digit) {
        return unchanged;
    }
    // This excludes most texts and times, without a search among the currencies.
    if text.bytes().filter(u8::is_ascii_alphabetic).nth(CURRENCY_AND_MARK_LETTERS_MAX).is_some()
        || text.contains(':')
    {
        return unchanged;
    }
    // The currency can be inside or outside of the sign.
    let mut rest = text;
    let mut currency = None;
    let mut sign = None;
    while !(rest.starts_with(is_digit) && rest.ends_with(is_digit)) {
        if currency.is_none()
            && let Some((inner, found)) = without_currency(rest)
        {
            rest = inner.trim();
            currency = Some(found);
        } else if sign.is_none()
            && let Some((inner, found)) = without_sign(rest)
        {
            rest = inner.trim();
            sign = Some(found);
        } else if rest.starts_with(TEXT_DIRECTION_MARKS) || rest.ends_with(TEXT_DIRECTION_MARKS) {
            rest = rest.trim_matches(TEXT_DIRECTION_MARKS).trim();
        } else {
            break;
        }
    }
    match rest.starts_with(|first: char| is_digit(first) || first == '.' || first == ',') {
        true => Amount {
            number: sign.map_or(rest.into(), |sign| [sign, rest].concat().into()),
            currency,
        },
        false => unchanged,
    }
}

/// Removes a sign, or a mark for a debit or a credit. Returns the rest, and `-` or `+`.
fn without_sign(text: &str) -> Option<(&str, &'static str)> {
    if let Some((rest, sign)) = strip_debit_credit_mark(text) {
        return Some((rest, sign));
    }
    // In India and Switzerland, such a dash stands for the cents.
    if let Some(rest) = ["/-", ".–", ",–"].iter().find_map(|it| text.strip_suffix(it)) {
        return Some(rest.strip_prefix('-').map_or((rest, "+"), |rest| (rest, "-")));
    }
    let negative = (text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')))
        .or_else(|| text.strip_prefix(['-', '\u{2212}', '–']))
        .or_else(|| text.strip_suffix('-'));
    let positive = || text.strip_prefix('+').or_else(|| text.strip_suffix('+'));
    negative.map(|rest| (rest, "-")).or_else(|| Some((positive()?, "+")))
}

/// Removes a mark for a debit or a credit, such as `DR` or `(Cr)`. Returns the rest, and `-` or `+`.
pub fn strip_debit_credit_mark(text: &str) -> Option<(&str, &'static str)> {
    match text.as_bytes() {
        [.., b'0'..=b'9'] => None,
        // Banks in Brazil and Germany write one letter after the cents.
        [.., b',', b'0'..=b'9', b'0'..=b'9', b' ', letter @ (b'D' | b'C' | b'S' | b'H')]
        | [.., b',', b'0'..=b'9', b'0'..=b'9', letter @ (b'D' | b'C')] => {
            Some((&text[..text.len() - 1], if b"DS".contains(letter) { "-" } else { "+" }))
        }
        // Without cents, this could be a code.
        [.., b'.', _, _, b' ', b'D', b'B' | b'b'] => Some((&text[..text.len() - 2], "-")),
        _ => {
            let without = |marks: [&str; 5]| marks.iter().find_map(|it| text.strip_suffix(it));
            let debit = without(["DR", "Dr", "Dr.", "(DR)", "(Dr)"]).map(|rest| (rest, "-"));
            debit.or_else(|| Some((without(["CR", "Cr", "Cr.", "(CR)", "(Cr)"])?, "+")))
        }
    }
}

/// A number such as `6,718.50` without the marks between its thousands. Returns `None` for any other text. Digits with only
/// spaces between them could be a telephone number.
pub fn remove_digit_groups(text: &str, decimal: DecimalSeparator) -> Option<String> {
    let digits = text.strip_prefix('-').unwrap_or(text);
    if !digits.starts_with(|first: char| first.is_ascii_digit()) || !digits.contains(['.', ',']) {
        return None;
    }
    let (integer_part, rest) = digits.split_at(digits.find(decimal.mark()).unwrap_or(digits.len()));
    let Cow::Owned(integer_part) = without_thousands_separators(integer_part, decimal)? else {
        return None;
    };
    let number = format!("{}{integer_part}{rest}", &text[..text.len() - digits.len()]);
    parse_plain(&number, decimal).map(|_| number)
}

/// Removes the marks between thousands. Returns `None` if they are not at the right places.
fn without_thousands_separators(
    integer_part: &str,
    decimal: DecimalSeparator,
) -> Option<Cow<'_, str>> {
    let Some(mark) = integer_part.chars().find(|character| !character.is_ascii_digit()) else {
        return Some(Cow::Borrowed(integer_part));
    };
    if mark != decimal.other_mark().mark() && !THOUSANDS_SEPARATORS.contains(&mark) {
        return None;
    }
    let mut groups = integer_part.split(mark);
    // With the other decimal character, 0.125 is not a group of thousands.
    let is_first =
        |first: &&str| is_digits(first) && first.len() <= GROUP_DIGITS && !first.starts_with('0');
    let first = groups.next().filter(is_first)?;
    let mut digits = first.to_owned();
    // In India, all groups before the last one have two digits.
    let mut groups = groups.peekable();
    let is_indian =
        mark == ',' && first.len() < GROUP_DIGITS && groups.peek().is_some_and(|it| it.len() == 2);
    while let Some(group) = groups.next() {
        let length = if is_indian && groups.peek().is_some() { 2 } else { GROUP_DIGITS };
        if group.len() != length || !is_digits(group) {
            return None;
        }
        digits += group;
    }
    Some(Cow::Owned(digits))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a document keeps all digits of a number in JSON.
pub fn is_exactly_representable(number: &str) -> bool {
    let is_short = number.len() <= F64_EXACT_DIGITS && !number.contains(['e', 'E']);
    is_short || Document::from_json(&format!("{{\"n\":{number}}}")).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_plain_only_if_it_prints_as_the_same_text() {
        for text in ["0", "-5", "12.50", "7.00", "-0.5", "9223372036854775807", "1.5e-07", "1E+16"]
        {
            assert!(parse_plain(text, DecimalSeparator::Point).is_some(), "{text}");
        }
        for text in [
            "",
            "-",
            "007",
            "-0",
            "+5",
            ".5",
            "5.",
            "1,5",
            "12E5",
            "1.2.3",
            "0x10",
            "NaN",
            "1 000",
            "9223372036854775808",
            "12345678901234567.89",
            "４",
        ] {
            assert_eq!(parse_plain(text, DecimalSeparator::Point), None, "{text}");
        }
        assert!(
            parse_plain("12,50", DecimalSeparator::Comma)
                .is_some_and(|number| number.has_trailing_zero)
        );
        assert!(
            parse_plain("1,234", DecimalSeparator::Comma)
                .is_some_and(|number| number.could_be_thousands)
        );
        assert!(
            parse_plain("0,234", DecimalSeparator::Comma)
                .is_some_and(|number| !number.could_be_thousands)
        );
        assert_eq!(to_json("-12,50", DecimalSeparator::Comma), "-12.50");
    }

    #[test]
    fn a_declared_number_can_have_any_notation() {
        let cases = [
            ("007", DecimalSeparator::Point, Some("7")),
            ("+.50", DecimalSeparator::Point, Some("0.50")),
            ("1,234,567.5", DecimalSeparator::Point, Some("1234567.5")),
            ("1.234,5", DecimalSeparator::Comma, Some("1234.5")),
            ("1\u{A0}234,5", DecimalSeparator::Comma, Some("1234.5")),
            ("12e5", DecimalSeparator::Point, Some("12e5")),
            ("000", DecimalSeparator::Point, Some("0")),
            ("0.125", DecimalSeparator::Comma, None),
            ("12,34", DecimalSeparator::Point, None),
            ("1234,567", DecimalSeparator::Point, None),
            ("1,23,456", DecimalSeparator::Point, Some("123456")),
            ("n/a", DecimalSeparator::Point, None),
            ("", DecimalSeparator::Point, None),
            (".", DecimalSeparator::Point, None),
            ("$5", DecimalSeparator::Point, None),
        ];
        for (text, decimal, expected) in cases {
            assert_eq!(parse_any_notation(text, decimal).as_deref(), expected, "{text}");
        }
    }
}
