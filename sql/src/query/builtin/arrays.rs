//! Functions for arrays of SQL. Those for arrays in JSON are in `json.rs`.

use crate::query::builtin::{ANY_ARRAY, Builtin, builtin};
use crate::values::Type::{Array, Integer, Text};
use crate::values::Value;

pub const ALL: &[Builtin] = &[
    builtin("cardinality", &[ANY_ARRAY], Integer, |a| Ok(Value::Integer(a.array(0).len() as i64))),
    builtin("array_length", &[ANY_ARRAY, Integer], Integer, |a| {
        Ok(match (a.array(0).len(), a.integer(1)) {
            (length @ 1.., 1) => Value::Integer(length as i64),
            _ => Value::Null,
        })
    }),
    builtin("array_to_string", &[ANY_ARRAY, Text], Text, |a| {
        a.reserve(a.array(0).len() as i64, a.text(1).len())?;
        let texts = a.array(0).iter().filter(|it| !it.is_null()).map(|it| it.text(a.zone));
        Ok(Value::Text(texts.collect::<Vec<_>>().join(a.text(1))))
    }),
];

/// The type of a list of texts.
pub const TEXTS: crate::values::Type = Array(&Text);
