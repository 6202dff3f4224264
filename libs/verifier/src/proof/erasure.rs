//! The body of an erasure leaf. It names the records whose documents were removed, and the reason. The leaf itself has
//! the time and the user. So a verifier can check that a missing document was erased deliberately, and when, although
//! nothing is left of its content.

use super::integrity_error;
use super::positions::{Positions, Run};
use crate::document::{Document, Object, Value};
use crate::error::Result;

/// The erasure of records, as a leaf in the log of their collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Erasure {
    /// The records, as runs of consecutive positions. A run may contain headers of blocks, which are not
    /// affected, but no other leaves.
    pub positions: Positions,
    /// The number of erased records.
    pub records: u64,
    /// The number of keys whose newest revision is among them.
    pub keys: u64,
    /// Why they were erased. It stays in the log for ever.
    pub reason: String,
}

impl Erasure {
    /// The body of the leaf.
    pub fn to_document(&self) -> Result<Document> {
        let number = |count: u64| Value::Int(count as i64);
        let encode_run = |(first, last): &Run| {
            if first == last {
                number(*first)
            } else {
                Value::Array(vec![number(*first), number(*last)])
            }
        };
        let mut object = Object::with_capacity(4);
        object.insert("keys", number(self.keys));
        object.insert("reason", Value::String(self.reason.clone()));
        object.insert("records", number(self.records));
        object.insert(
            "positions",
            Value::Array(self.positions.runs().iter().map(encode_run).collect()),
        );
        Document::from_value(&object)
    }

    /// Reads the body of the leaf `seq`. Accepts only the exact form of [`Erasure::to_document`].
    pub fn from_document(body: &Document, seq: u64) -> Result<Erasure> {
        let object = body.try_to_object()?;
        let decode_number = |value: Option<&Value>| {
            value.and_then(Value::as_i64).and_then(|number| u64::try_from(number).ok())
        };
        let decode_run = |value: &Value| match value.as_array() {
            None => decode_number(Some(value)).map(|seq| (seq, seq)),
            Some([first, last]) => decode_number(Some(first)).zip(decode_number(Some(last))),
            Some(_) => None,
        };
        let runs = object.get("positions").and_then(Value::as_array);
        let runs = runs.and_then(|runs| runs.iter().map(decode_run).collect::<Option<Vec<Run>>>());
        let reason = object.get("reason").and_then(Value::as_str);
        let counts = decode_number(object.get("records")).zip(decode_number(object.get("keys")));
        let (Some(runs), Some(reason), Some((records, keys))) = (runs, reason, counts) else {
            return Err(integrity_error("not the body of an erasure leaf"));
        };
        let positions = Positions::from_runs(runs);
        let erasure = Erasure { positions, records, keys, reason: reason.to_owned() };
        if erasure.positions.last().is_none_or(|last| last >= seq) {
            return Err(integrity_error(format!(
                "the erasure at seq {seq} names no earlier record"
            )));
        }
        if erasure.to_document()? == *body {
            Ok(erasure)
        } else {
            Err(integrity_error("not the canonical body of an erasure leaf"))
        }
    }
}

/// The leaf of an erasure, and the range of the records that it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErasureLeaf {
    /// Its position in the log.
    pub seq: u64,
    /// The position of the first record that it names.
    pub first: u64,
    /// The position of the last record that it names.
    pub last: u64,
}

/// All erasures of a log up to some leaf. It follows from the leaves alone, if they are added in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Erasures {
    /// The erased records.
    pub positions: Positions,
    /// The leaves that name them, in order.
    pub leaves: Vec<ErasureLeaf>,
    /// The number of erased records.
    pub records: u64,
    /// The number of keys whose newest revision is erased.
    pub keys: u64,
}

impl Erasures {
    /// Adds the erasure in the leaf `seq`.
    pub fn add(&mut self, seq: u64, erasure: &Erasure) {
        let seq_bounds = erasure.positions.first().zip(erasure.positions.last());
        self.leaves.extend(seq_bounds.map(|(first, last)| ErasureLeaf { seq, first, last }));
        self.positions.add(&erasure.positions);
        self.records = self.records.saturating_add(erasure.records);
        self.keys = self.keys.saturating_add(erasure.keys);
    }

    /// Whether the record at `seq` is erased.
    pub fn contains(&self, seq: u64) -> bool {
        self.positions.contains(seq)
    }

    /// Notes a new revision of a key. Its previous revision is at `prev_seq`. If that one is erased, the key has a
    /// readable revision again.
    pub fn note_revision(&mut self, prev_seq: u64) {
        if self.contains(prev_seq) {
            self.keys = self.keys.saturating_sub(1);
        }
    }

    /// The leaves that may name the record at `seq`, the newest first.
    pub fn candidate_leaves_for(&self, seq: u64) -> impl Iterator<Item = u64> + '_ {
        let covering =
            self.leaves.iter().rev().filter(move |leaf| leaf.first <= seq && seq <= leaf.last);
        covering.map(|leaf| leaf.seq)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doc;

    #[test]
    fn an_erasure_has_one_readable_form() {
        let erasure = Erasure {
            positions: Positions::from_runs([(4, 4), (9, 12)]),
            records: 4,
            keys: 3,
            reason: "request 17".to_owned(),
        };
        let body = erasure.to_document().unwrap();
        let text = r#"{"keys":3,"reason":"request 17","records":4,"positions":[4,[9,12]]}"#;
        assert_eq!(body.to_json(), text);
        assert_eq!(Erasure::from_document(&body, 13).unwrap(), erasure);
        assert!(Erasure::from_document(&body, 12).is_err(), "a later record");
    }

    #[test]
    fn other_forms_are_refused() {
        for positions in
            ["[]", "[[4,4]]", "[4,5]", "[9,4]", "[[9,4]]", "[-1]", "[[1,2,3]]", "7", "[4,4]"]
        {
            let text = format!(r#"{{"keys":0,"reason":"","records":1,"positions":{positions}}}"#);
            let body = Document::from_json(&text).unwrap();
            assert!(Erasure::from_document(&body, 100).is_err(), "{positions}");
        }
        let body = doc! { "keys": 0, "reason": "", "records": 1, "positions": [4], "note": "" };
        assert!(Erasure::from_document(&body, 100).is_err(), "an unknown field");
    }
}
