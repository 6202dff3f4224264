//! The order of query results: fields, each ascending or descending, and finally the sequence
//! number. The sort key of a record is a byte string with the same order.

mod columns;

use std::sync::Arc;

use super::index_key::split_direction;
use super::source::{RecordSource, time_value};
use super::{EventTime, FieldPath, IndexFields, Target, ValueOrder, order, split_text_function};
use crate::error::{Error, Result, check_limit};
use crate::limits::SORT_FIELDS_MAX;

/// One field of a sort.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortField {
    /// The value to compare.
    pub target: Target,
    /// Whether the greatest value comes first.
    pub descending: bool,
    /// How its values are compared.
    pub order: ValueOrder,
}

/// The order of results. Without fields, the plan determines the order.
///
/// Arrays are compared as a whole, and missing fields as null. Records that are equal in all fields
/// are ordered by ascending sequence number, unless `-$seq` was given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sort {
    fields: Vec<SortField>,
}

impl SortField {
    /// The event time, if this field is read as it. No index and no column has this order.
    pub(super) fn event_time(&self) -> Option<&Arc<EventTime>> {
        if let ValueOrder::EventTime(time) = &self.order { Some(time) } else { None }
    }
}

impl Sort {
    /// Parses fields; `-field` means descending. Returns `invalid_argument` with the invalid field.
    pub fn parse(fields: &[String]) -> Result<Self> {
        check_limit("the number of fields of a sort", fields.len(), SORT_FIELDS_MAX)?;
        let mut sort_fields: Vec<SortField> = Vec::with_capacity(fields.len());
        for text in fields {
            let (name, descending) = split_direction(text);
            reject_sql_direction(name)?;
            let (target, is_text) = split_text_function(name)
                .map_err(|error| error.note("it was given as a sort field"))?;
            if sort_fields.iter().any(|sort_field| sort_field.target == target) {
                return Err(Error::invalid(format!("the sort field {name} is given twice")));
            }
            let order = if is_text { ValueOrder::Stored } else { ValueOrder::of(&target, None) };
            sort_fields.push(SortField { target, descending, order });
        }
        // Sequence numbers are unique, so fields after `$seq` have no effect.
        if let Some(seq_position) =
            sort_fields.iter().position(|sort_field| sort_field.target == Target::Seq)
        {
            sort_fields.truncate(seq_position + 1);
        }
        Ok(Sort { fields: sort_fields })
    }

    /// The order in which an index is read.
    pub(super) fn from_index(fields: &IndexFields) -> Self {
        let directions =
            fields.fields().iter().map(|field| (field.target.clone(), field.descending));
        let to_sort_field =
            |(target, descending)| SortField { target, descending, order: ValueOrder::Stored };
        Sort { fields: directions.chain([(Target::Seq, true)]).map(to_sort_field).collect() }
    }

    /// The order that these fields have in a collection with this event time.
    pub(crate) fn with_event_time(mut self, event_time: &Arc<EventTime>) -> Self {
        for key in self.fields.iter_mut().filter(|key| key.order != ValueOrder::Stored) {
            key.order = ValueOrder::of(&key.target, Some(event_time));
            if key.event_time().is_some() {
                key.target = Target::Field(event_time.field().clone());
            }
        }
        self
    }

    /// Whether no order is requested.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// The effective fields, in order.
    pub fn fields(&self) -> &[SortField] {
        &self.fields
    }

    /// The fields as users write them.
    pub fn to_strings(&self) -> Vec<String> {
        let to_string = |SortField { target, descending, order }: &SortField| {
            let sign = if *descending { "-" } else { "" };
            match (target, order) {
                (Target::Field(path), ValueOrder::Stored) => format!("{sign}$text({path})"),
                _ => format!("{sign}{target}"),
            }
        };
        self.fields.iter().map(to_string).collect()
    }

    /// The document fields that are compared.
    pub fn paths(&self) -> impl Iterator<Item = &FieldPath> {
        self.fields.iter().filter_map(|sort_field| sort_field.target.field())
    }

    /// The sort key of a record. Its bytes have the requested order. Fails only if reading from the source fails.
    pub fn sort_key(&self, source: &impl RecordSource) -> Result<Vec<u8>> {
        let mut out = Vec::with_capacity(self.fields.len() * 24 + 8);
        for sort_field in &self.fields {
            match &sort_field.target {
                Target::Key => order::encode_text(source.key()?, sort_field.descending, &mut out),
                Target::Seq => encode_seq(source.seq(), sort_field.descending, &mut out),
                Target::Time => {
                    order::encode(&time_value(source.time_us()?), sort_field.descending, &mut out);
                }
                Target::Actor => order::encode(&source.actor()?, sort_field.descending, &mut out),
                Target::Revision => {
                    order::encode(&source.revision()?, sort_field.descending, &mut out)
                }
                Target::Transaction => {
                    order::encode(&source.transaction()?, sort_field.descending, &mut out);
                }
                Target::Field(path) => {
                    let value = source.field(path)?.into_value();
                    sort_field.order.encode(&value, sort_field.descending, &mut out);
                }
            }
        }
        if self.fields.last().is_none_or(|key| key.target != Target::Seq) {
            encode_seq(source.seq(), false, &mut out);
        }
        Ok(out)
    }
}

/// Refuses `size desc`, as SQL has it. As a field name it would sort nothing.
fn reject_sql_direction(name: &str) -> Result<()> {
    let Some((field, word)) = name.rsplit_once(' ') else { return Ok(()) };
    let suggestion = match word.to_ascii_lowercase().as_str() {
        _ if field.ends_with('\\') => return Ok(()),
        "asc" => field.trim_end().to_owned(),
        "desc" => format!("-{}", field.trim_end()),
        _ => return Ok(()),
    };
    Err(Error::invalid(format!(
        "invalid sort field {name:?}; write {suggestion:?}, or {field}\\ {word} for a field with this name"
    )))
}

fn encode_seq(seq: u64, descending: bool, out: &mut Vec<u8>) {
    out.extend_from_slice(&if descending { !seq } else { seq }.to_be_bytes());
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::doc;
    use crate::query::EncodedRecord;

    fn sort(fields: &[&str]) -> Result<Sort> {
        Sort::parse(&fields.iter().map(|field| (*field).to_owned()).collect::<Vec<_>>())
    }

    /// The sequence numbers of four records in the requested order.
    fn sorted(fields: &[&str]) -> Vec<u64> {
        let documents = [
            doc! { "a": 2, "b": "x" },
            doc! { "a": [1] },
            doc! { "a": 2.0, "b": "y" },
            doc! { "b": "x" },
        ];
        let sort = sort(fields).unwrap();
        let mut keyed: Vec<(Vec<u8>, u64)> = (0..4)
            .map(|i| {
                let key = ["k2", "k1", "k4", "k3"][i];
                let time_us = [7, 7, 8, 8][i];
                let document = &documents[i];
                let record = EncodedRecord {
                    key,
                    seq: i as u64,
                    time_us,
                    provenance: Default::default(),
                    document,
                };
                (sort.sort_key(&record).unwrap(), i as u64)
            })
            .collect();
        keyed.sort();
        keyed.into_iter().map(|(_, seq)| seq).collect()
    }

    #[test]
    fn records_have_the_requested_order_and_ties_are_sorted_by_sequence() {
        assert_eq!(sorted(&["a"]), [3, 0, 2, 1]);
        assert_eq!(sorted(&["-a"]), [1, 0, 2, 3]);
        assert_eq!(sorted(&["a", "-$seq"]), [3, 2, 0, 1]);
        assert_eq!(sorted(&["a", "-b"]), [3, 2, 0, 1]);
        assert_eq!(sorted(&["b", "a"]), [1, 3, 0, 2]);
        assert_eq!(sorted(&["$key"]), [1, 0, 3, 2]);
        assert_eq!(sorted(&["-$time"]), [2, 3, 0, 1]);
        assert_eq!(sorted(&["-$time", "-$key"]), [2, 3, 0, 1]);
        assert_eq!(sorted(&["-$seq"]), [3, 2, 1, 0]);
        assert_eq!(sorted(&[]), [0, 1, 2, 3]);
    }

    #[test]
    fn sort_fields_after_the_sequence_number_are_ignored() {
        assert_eq!(sort(&["a", "-$seq", "b"]).unwrap(), sort(&["a", "-$seq"]).unwrap());
    }

    #[test]
    fn a_faulty_sort_field_is_named() {
        for (fields, expected_text) in [
            (vec!["a", "-a"], "a is given twice"),
            (vec!["$id"], "\"$id\""),
            (vec!["-"], "\"\""),
            (vec!["size desc"], "write \"-size\""),
            (vec!["size ASC"], "write \"size\""),
            (vec!["a"; 17], "limited to 16"),
        ] {
            let error = sort(&fields).unwrap_err();
            assert!(error.detail().contains(expected_text), "{error}");
        }
    }
}
