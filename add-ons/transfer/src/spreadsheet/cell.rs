//! The text of a value in a cell of a table.

use blockdb::Value;

use super::{escape_formula, value_to_text};

/// Arrays and objects become JSON. Null becomes an empty cell, like a missing field.
pub fn format_cell(value: &Value) -> String {
    match value {
        // The digits of base64 contain `+`.
        Value::String(_) | Value::Binary(_) => escape_formula(&value_to_text(value)).into_owned(),
        _ => value_to_text(value).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use blockdb::doc;

    use super::*;

    #[test]
    fn only_texts_are_protected_from_becoming_formulas() {
        let document = doc! {
            "int": -5,
            "float": -2.5,
            "whole": 12.0,
            "text": "-5 or more",
            "amount": "-20.50",
            "yes": true,
            "nothing": null,
            "list": ["=1", 2],
            "empty": {},
        };
        let shown = |name: &str| format_cell(&document.get(name).unwrap().unwrap());
        assert_eq!((&*shown("int"), &*shown("float"), &*shown("whole")), ("-5", "-2.5", "12.0"));
        assert_eq!(
            (&*shown("text"), &*shown("yes"), &*shown("nothing")),
            ("'-5 or more", "true", "")
        );
        assert_eq!(shown("amount"), "-20.50");
        assert_eq!((&*shown("list"), &*shown("empty")), ("[\"=1\",2]", "{}"));
        assert_eq!(format_cell(&Value::Binary(vec![0xFB, 0xEF, 0xBE])), "'++++");
        let time = "2026-01-31T12:00:00.000000Z";
        assert_eq!(format_cell(&Value::Timestamp(time.parse().unwrap())), time);
    }
}
