//! The arguments of a function in one row of a batch.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;

use chrono::{NaiveDateTime, NaiveTime};
use regex::Regex;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::FUNCTION_OUTPUT_BYTES_MAX;
use crate::values::{Interval, Numeric, SqlTimeZone, Value, ValueType};

/// The typed getters panic for a value of another type. The binder has converted all arguments to the types
/// of the parameters.
pub struct BuiltinArgs<'a> {
    /// For each argument, its values in all rows, or one value for all of them.
    columns: &'a [Vec<Value>],
    pub row: usize,
    /// The zone of the connection.
    pub zone: &'a SqlTimeZone,
    pub result_type: ValueType,
    /// The last regular expression, and the text from which it was made.
    pub(super) cached_regex: RefCell<Option<(String, Regex)>>,
    /// The comparison keys of the elements of an array that is the same in all rows. Null has an empty key.
    constant_array_keys: OnceCell<BTreeSet<Vec<u8>>>,
    reserved_bytes: Cell<usize>,
}

macro_rules! argument_getter {
    ($name:ident -> $result:ty, $($pattern:pat => $value:expr),+) => {
        pub fn $name(&self, place: usize) -> $result {
            match self.value(place) {
                $($pattern => $value,)+
                other => unreachable!("argument {place} is {other:?}"),
            }
        }
    };
}

impl<'a> BuiltinArgs<'a> {
    pub fn new(
        columns: &'a [Vec<Value>],
        zone: &'a SqlTimeZone,
        result_type: ValueType,
    ) -> BuiltinArgs<'a> {
        let (regex, keys, reserved_bytes) = Default::default();
        BuiltinArgs {
            columns,
            row: 0,
            zone,
            result_type,
            cached_regex: regex,
            constant_array_keys: keys,
            reserved_bytes,
        }
    }

    pub fn value(&self, index: usize) -> &'a Value {
        match &self.columns[index][..] {
            [constant] => constant,
            row_values => &row_values[self.row],
        }
    }

    pub fn values(&self) -> impl Iterator<Item = &'a Value> {
        (0..self.columns.len()).map(|index| self.value(index))
    }

    pub fn has_argument(&self, index: usize) -> bool {
        index < self.columns.len()
    }

    argument_getter!(integer -> i64, Value::Integer(it) => *it);
    argument_getter!(float -> f64, Value::Float(it) => *it);
    argument_getter!(numeric -> &'a Numeric, Value::Numeric(it) => it);
    argument_getter!(text -> &'a str, Value::Text(it) | Value::Json(it) => it);
    argument_getter!(bytes -> &'a [u8], Value::Bytes(it) => it);
    argument_getter!(interval -> Interval, Value::Interval(it) => *it);
    argument_getter!(array -> &'a [Value], Value::Array(it) => it);
    // A `timestamptz` is returned in UTC, and a date as its midnight.
    argument_getter!(time -> NaiveDateTime,
        Value::Timestamp(it) | Value::TimestampTz(it) => *it,
        Value::Date(it) => it.and_time(NaiveTime::MIN));

    /// The time on the clock of the connection.
    pub fn local_time(&self, index: usize) -> NaiveDateTime {
        match self.value(index) {
            Value::TimestampTz(moment) => self.zone.utc_to_local(*moment),
            _ => self.time(index),
        }
    }

    /// Applies a function to the keys of an array. A constant array is read once for all rows.
    pub fn with_array_keys<T>(
        &self,
        index: usize,
        apply: impl FnOnce(&BTreeSet<Vec<u8>>) -> T,
    ) -> SqlResult<T> {
        if let Some(keys) = self.constant_array_keys.get() {
            return Ok(apply(keys));
        }
        let keys = self
            .array(index)
            .iter()
            .map(Value::comparison_key)
            .collect::<SqlResult<BTreeSet<_>>>()?;
        let is_constant = self.columns[index].len() == 1;
        Ok(if is_constant {
            apply(self.constant_array_keys.get_or_init(|| keys))
        } else {
            apply(&keys)
        })
    }

    /// Counts memory that the function is about to use.
    pub fn reserve_memory(&self, count: i64, item_bytes: usize) -> SqlResult<()> {
        let bytes = usize::try_from(count).unwrap_or(0).saturating_mul(item_bytes);
        self.reserved_bytes.set(self.reserved_bytes.get().saturating_add(bytes));
        if self.reserved_bytes.get() > FUNCTION_OUTPUT_BYTES_MAX {
            let message = format!(
                "a function would create more than {FUNCTION_OUTPUT_BYTES_MAX} bytes at once"
            );
            return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, message));
        }
        Ok(())
    }
}
