//! The signs and codes of currencies next to an amount. Other letters could change its value, like `MIO`.

use super::TEXT_DIRECTION_MARKS;

/// Japanese fonts show this byte as the sign of the yen.
pub const YEN_IN_SHIFT_JIS: &str = "\\";
/// Signs and codes (ISO 4217) of common currencies. Those in one list mean the same.
const CURRENCIES: &[&[&str]] = &[
    &["$"],
    // A spreadsheet that has opened UTF-8 as a code page saves the last spellings.
    &["€", "EUR", "Eur", "eur", "Euro", "â‚¬", "â\u{82}¬"],
    &["£", "GBP", "Â£"],
    &["US$", "USD", "usd"],
    &["CHF", "Fr"],
    &["¥", "￥", YEN_IN_SHIFT_JIS],
    &["円", "JPY"],
    &["元", "CNY", "RMB"],
    &["₹", "INR"],
    &["kr", "Kr"],
    &["zł", "PLN"],
    &["Kč", "CZK"],
    &["CA$", "C$", "CAD"],
    &["AU$", "A$", "AUD"],
    &["R$", "BRL"],
    &["₩", "원", "KRW"],
    &["₽", "руб", "р", "RUB", "RUR"],
    &["₺", "TL", "TRY"],
    &["₴", "грн", "UAH"],
    &["Ksh", "KSh", "KES"],
];
/// Further signs and codes, with spaces between them.
const OTHER_CURRENCIES: &str = "SEK NOK DKK NZD MXN HKD SGD ZAR HUF RON ILS AED THB IDR MYR TWD PHP VND PKR NGN EGP SAR ARS CLP COP BGN ISK \
    QAR KWD BHD OMR JOD KZT BYN GEL RSD HRK MAD BDT LKR NPR GHS TZS UGX PEN UYU BTC ETH USDT USDC \
    NZ$ HK$ S$ NT$ MX$ ₪ ₦ ₱ ฿ ₫ ₸ ₾ ৳ ₵ Ft Rs Rp RM lei лв";
/// Signs that also begin codes, such as `R1200`. They count only before an amount with cents.
const SHORT_SIGNS: [&str; 2] = ["R", "S/"];

/// Whether two signs or codes mean the same currency.
pub fn is_same_currency(one: &str, other: &str) -> bool {
    one == other || CURRENCIES.iter().any(|it| it.contains(&one) && it.contains(&other))
}

/// Whether a text is a code of ISO 4217, or has the form of one.
pub fn is_currency_code(text: &str) -> bool {
    text.len() == "EUR".len() && text.bytes().all(|it| it.is_ascii_uppercase())
}

/// Whether `sign` can mean the currency `code`. A sign without a code of its own, such as `$`, can mean many.
pub fn may_be_sign_of(sign: &str, code: &str) -> bool {
    let has_own_code = is_currency_code(sign)
        || CURRENCIES
            .iter()
            .any(|it| it.contains(&sign) && it.iter().any(|it| is_currency_code(it)));
    let code = code.to_uppercase();
    is_same_currency(sign, &code) || (!has_own_code && find_currency(&code).is_some())
}

fn find_currency(symbol: &str) -> Option<&'static str> {
    // Many ids begin with one letter, and no currency is such a letter.
    if matches!(symbol.as_bytes(), [] | [b'A'..=b'Z' | b'a'..=b'z']) {
        return None;
    }
    let common = CURRENCIES.iter().flat_map(|it| it.iter().copied());
    common.chain(OTHER_CURRENCIES.split_ascii_whitespace()).find(|it| *it == symbol)
}

fn is_currency_symbol_char(character: char) -> bool {
    match character {
        '$' | '\\' | 'A'..='Z' | 'a'..='z' => true,
        '\u{2212}' | '–' => false,
        other => {
            !other.is_ascii() && !other.is_whitespace() && !TEXT_DIRECTION_MARKS.contains(&other)
        }
    }
}

/// Removes the currency before or after an amount. Returns the rest, and the currency.
pub fn without_currency(text: &str) -> Option<(&str, &'static str)> {
    let after = text.trim_start_matches(is_currency_symbol_char);
    if let Some(currency) = find_currency(&text[..text.len() - after.len()]) {
        return match currency {
            "Rs" | "Rp" | "Fr" | "kr" | "Kr" => {
                Some((after.strip_prefix('.').unwrap_or(after), currency))
            }
            // In `$12.50 CAD`, the code says which dollar is meant.
            "$" | "€" | "£" => without_currency_suffix(after)
                .filter(|(_, code)| code.bytes().all(|it| it.is_ascii_uppercase()))
                .or(Some((after, currency))),
            _ => Some((after, currency)),
        };
    }
    if matches!(text.as_bytes(), [.., b'.' | b',', b'0'..=b'9', b'0'..=b'9']) {
        // A release such as `R1.10` has no space.
        let found = SHORT_SIGNS.iter().find_map(|sign| Some((text.strip_prefix(sign)?, *sign)));
        return found.filter(|(rest, _)| rest.starts_with(' '));
    }
    // The sign before such a symbol is removed first.
    without_currency_suffix(text).filter(|(rest, _)| !rest.contains(['$', '€', '£']))
}

fn without_currency_suffix(text: &str) -> Option<(&str, &'static str)> {
    let text = text.strip_suffix('.').unwrap_or(text);
    let before = text.trim_end_matches(is_currency_symbol_char);
    Some((before, find_currency(&text[before.len()..])?))
}
