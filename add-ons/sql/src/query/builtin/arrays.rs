//! Functions for arrays of SQL. Those for arrays in JSON are in `json.rs`.

use crate::query::builtin::{ANY_ARRAY, Builtin, builtin};
use crate::values::Value;
use crate::values::ValueType::{Array, Integer, Text};

pub const FUNCTIONS: &[Builtin] = &[
    builtin("cardinality", &[ANY_ARRAY], Integer, |args| {
        Ok(Value::Integer(args.array(0).len() as i64))
    }),
    builtin("array_length", &[ANY_ARRAY, Integer], Integer, |args| {
        Ok(match (args.array(0).len(), args.integer(1)) {
            (length @ 1.., 1) => Value::Integer(length as i64),
            _ => Value::Null,
        })
    }),
    builtin("array_to_string", &[ANY_ARRAY, Text], Text, |args| {
        args.reserve_memory(args.array(0).len() as i64, args.text(1).len())?;
        let texts = args.array(0).iter().filter(|it| !it.is_null()).map(|it| it.to_text(args.zone));
        Ok(Value::Text(texts.collect::<Vec<_>>().join(args.text(1))))
    }),
];

/// The type of a list of texts.
pub const TEXT_ARRAY: crate::values::ValueType = Array(&Text);
