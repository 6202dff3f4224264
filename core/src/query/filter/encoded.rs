//! Checks the limits of a query while it is still encoded. A decoded value needs 32 bytes, and an encoded one can have
//! a single byte. So a query that exceeds a limit must be refused before it is decoded.
//!
//! The counts of conditions and lists are never higher than those of `parse.rs`, which checks the same limits exactly.

use super::Filter;
use crate::document::{Document, Object};
use crate::error::{Code, Error, Result, check_limit};
use crate::limits::{
    ARGUMENT_VALUES_MAX, DOCUMENT_VALUES_MAX, FILTER_CONDITIONS_MAX, FILTER_NETWORKS_MAX,
    FILTER_VALUES_MAX,
};

// Major types of RFC 8949, section 3.1.
const MAJOR_BYTES: u8 = 2;
const MAJOR_TEXT: u8 = 3;
const MAJOR_ARRAY: u8 = 4;
const MAJOR_MAP: u8 = 5;
const MAJOR_TAG: u8 = 6;

impl Filter {
    /// Decodes the filter of a client. Fails with `too_large` before it needs memory, if the filter has too many
    /// conditions or too long lists.
    pub fn decode_within_limits(filter: &Document) -> Result<Object> {
        check_filter(&mut CborReader(filter.as_bytes()))?;
        filter.try_to_object()
    }

    /// Checks the arguments of an operation before they are decoded: the filter in `filter` or `query.filter`, and the
    /// number of all other values.
    pub fn check_argument_limits(arguments: &Document) -> Result<()> {
        let value_count = count_arguments(&mut CborReader(arguments.as_bytes()))?;
        check_limit("the number of values in a request", value_count, ARGUMENT_VALUES_MAX as u64)
    }
}

/// The number of values in an encoded document, with itself and the names of its fields.
pub fn count_values(document: &[u8]) -> Result<u64> {
    CborReader(document).skip_value()
}

/// Takes an object of arguments and checks its filter. Returns the number of the other values.
fn count_arguments(reader: &mut CborReader<'_>) -> Result<u64> {
    let mut value_count = 0;
    for _ in 0..reader.take_head()?.1 {
        match (reader.take_name()?, reader.peek_head()?.0) {
            (b"filter", MAJOR_MAP) => check_filter(reader)?,
            (b"query", MAJOR_MAP) => value_count += count_arguments(reader)?,
            _ => value_count += reader.skip_value()?,
        }
    }
    Ok(value_count)
}

/// Takes a filter. It has at most as many values as a document, with which they are compared.
fn check_filter(reader: &mut CborReader<'_>) -> Result<()> {
    let value_count = reader.clone().skip_value()?;
    FilterCounts::default().add_conditions(reader)?;
    check_limit("the number of values in a filter", value_count, DOCUMENT_VALUES_MAX as u64)
}

/// The parts of a filter that have a limit.
#[derive(Default)]
struct FilterCounts {
    conditions: u64,
    values: u64,
    networks: u64,
}

impl FilterCounts {
    /// Takes a filter, or the operators of a field. The nesting limit of documents bounds the recursion.
    fn add_conditions(&mut self, reader: &mut CborReader<'_>) -> Result<()> {
        for _ in 0..reader.take_head()?.1 {
            let name = reader.take_name()?;
            let (major, length) = reader.peek_head()?;
            match (name, major) {
                (b"$and" | b"$or", MAJOR_ARRAY) => self.add_branches(reader)?,
                (b"$not" | b"$elemMatch", MAJOR_MAP) => self.add_conditions(reader)?,
                (b"$in" | b"$nin", MAJOR_ARRAY) => {
                    self.values += length;
                    let limit_name = "the number of values in $in and $nin of one filter";
                    check_limit(limit_name, self.values, FILTER_VALUES_MAX as u64)?;
                    self.add_condition(reader)?;
                }
                (b"$cidr", MAJOR_ARRAY) => {
                    self.networks += length;
                    let limit_name = "the number of networks of a filter";
                    check_limit(limit_name, self.networks, FILTER_NETWORKS_MAX as u64)?;
                    self.add_condition(reader)?;
                }
                // The operand is a value to compare with, even if its names are those of operators.
                (b"$eq" | b"$ne", _) => self.add_condition(reader)?,
                (_, MAJOR_MAP) if reader.has_operator()? => self.add_conditions(reader)?,
                _ => self.add_condition(reader)?,
            }
        }
        Ok(())
    }

    /// Takes the array of `$and` or `$or`.
    fn add_branches(&mut self, reader: &mut CborReader<'_>) -> Result<()> {
        for _ in 0..reader.take_head()?.1 {
            if reader.peek_head()?.0 == MAJOR_MAP {
                self.count_condition()?;
                self.add_conditions(reader)?;
            } else {
                self.add_condition(reader)?;
            }
        }
        Ok(())
    }

    /// Takes the operand of one condition.
    fn add_condition(&mut self, reader: &mut CborReader<'_>) -> Result<()> {
        self.count_condition()?;
        reader.skip_value().map(drop)
    }

    fn count_condition(&mut self) -> Result<()> {
        self.conditions += 1;
        let limit_name = "the number of conditions of a filter";
        check_limit(limit_name, self.conditions, FILTER_CONDITIONS_MAX as u64)
    }
}

/// The unread part of a document.
#[derive(Clone)]
struct CborReader<'a>(&'a [u8]);

impl<'a> CborReader<'a> {
    /// Takes the head of an item: its major type and its argument, such as a length.
    fn take_head(&mut self) -> Result<(u8, u64)> {
        let initial_byte = self.take_bytes(1)?[0];
        let argument = match initial_byte & 31 {
            small @ 0..24 => u64::from(small),
            size => {
                let bytes = self.take_bytes(1 << (size - 24))?;
                bytes.iter().fold(0, |value, byte| (value << 8) | u64::from(*byte))
            }
        };
        Ok((initial_byte >> 5, argument))
    }

    fn peek_head(&self) -> Result<(u8, u64)> {
        self.clone().take_head()
    }

    fn take_name(&mut self) -> Result<&'a [u8]> {
        let (_, length) = self.take_head()?;
        self.take_bytes(length)
    }

    fn take_bytes(&mut self, length: u64) -> Result<&'a [u8]> {
        let parts = usize::try_from(length).ok().and_then(|length| self.0.split_at_checked(length));
        let (taken, rest) =
            parts.ok_or_else(|| Error::new(Code::Corrupt, "the encoded query is cut off"))?;
        self.0 = rest;
        Ok(taken)
    }

    /// Skips a value. Returns the number of its items, including itself and the names of fields.
    fn skip_value(&mut self) -> Result<u64> {
        let mut found_count = 1u64;
        let mut skipped_count = 0;
        while skipped_count < found_count {
            skipped_count += 1;
            let inner_count = match self.take_head()? {
                (MAJOR_BYTES | MAJOR_TEXT, length) => self.take_bytes(length).map(|_| 0)?,
                (MAJOR_ARRAY, length) => length,
                (MAJOR_MAP, length) => length.saturating_mul(2),
                (MAJOR_TAG, _) => 1,
                _ => 0,
            };
            found_count = found_count.saturating_add(inner_count);
        }
        Ok(skipped_count)
    }

    /// Whether the next object has a name that begins with `$`.
    fn has_operator(&self) -> Result<bool> {
        let mut reader = self.clone();
        for _ in 0..reader.take_head()?.1 {
            if reader.take_name()?.starts_with(b"$") {
                return Ok(true);
            }
            reader.skip_value()?;
        }
        Ok(false)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    /// Replaces `…` in `template` by `count` copies of `item`.
    fn with_list(template: &str, item: &str, count: usize) -> Document {
        Document::from_json(&template.replace('…', &vec![item; count].join(","))).unwrap()
    }

    #[test]
    fn the_longest_lists_pass_and_longer_ones_are_refused_before_they_are_decoded() {
        for (template, item, count_max) in [
            (r#"{"a":{"$in":[…]}}"#, "0", 10_000),
            (r#"{"$key":{"$not":{"$nin":[…]}}}"#, r#""k""#, 10_000),
            (r#"{"$or":[{"a":{"$in":[1.5]}},{"b":{"$elemMatch":{"c":{"$in":[…]}}}}]}"#, "0", 9_999),
            (r#"{"a":{"$in":[…]}}"#, r#"{"$timestamp":"2026-01-01T00:00:00Z"}"#, 10_000),
            (r#"{"a":{"$cidr":[…]}}"#, r#""10.0.0.0/8""#, 1000),
        ] {
            let longest = with_list(template, item, count_max);
            Filter::parse(&Filter::decode_within_limits(&longest).unwrap()).unwrap();
            let too_long = with_list(template, item, count_max + 1);
            let error = Filter::decode_within_limits(&too_long).unwrap_err();
            assert_eq!(error.detail(), Filter::parse(&too_long.to_object()).unwrap_err().detail());
        }
        let branches = |count| with_list(r#"{"$or":[…]}"#, r#"{"a":{"$decimal":"1"}}"#, count);
        Filter::parse(&Filter::decode_within_limits(&branches(499)).unwrap()).unwrap();
        let error = Filter::decode_within_limits(&branches(501)).unwrap_err();
        assert_eq!(error.code(), Code::TooLarge);
    }

    #[test]
    fn a_value_to_compare_with_has_only_the_limit_of_a_document() {
        let too_long = with_list(r#"{"a":[…]}"#, "0", DOCUMENT_VALUES_MAX);
        assert_eq!(Filter::decode_within_limits(&too_long).unwrap_err().code(), Code::TooLarge);
        for template in [
            r#"{"a":[…]}"#,
            r#"{"a":{"$eq":{"$in":[…]}}}"#,
            r#"{"a":{"$ne":{"$or":[…]}}}"#,
            r#"{"a":{"b":{"$in":[…]}}}"#,
            r#"{"a":{"$in":[[…],{"$in":[…]}]}}"#,
        ] {
            let filter = with_list(template, "0", 10_001);
            Filter::parse(&Filter::decode_within_limits(&filter).unwrap()).unwrap();
        }
    }

    #[test]
    fn the_arguments_of_an_operation_are_limited() {
        let check = |template, count| {
            let result = Filter::check_argument_limits(&with_list(template, "0", count));
            result.map_err(|error| error.code())
        };
        let nested = r#"{"collection":"c","query":{"filter":{"a":{"$in":[…]}}}}"#;
        assert_eq!(check(nested, 10_000), Ok(()));
        assert_eq!(check(nested, 10_001), Err(Code::TooLarge));
        assert_eq!(check(r#"{"by":[…]}"#, ARGUMENT_VALUES_MAX), Err(Code::TooLarge));
    }
}
