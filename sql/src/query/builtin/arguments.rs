//! The arguments of a function in one row of a batch.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;

use chrono::{NaiveDateTime, NaiveTime};
use regex::Regex;

use crate::failure::{Failure, Outcome, state};
use crate::limits::CREATED_BYTES_MAX;
use crate::values::{Interval, Numeric, Type, Value, Zone};

/// The readers panic for a value of another type. The binder has converted all arguments to the types of the parameters.
pub struct Arguments<'a> {
    /// For each argument, its values in all rows, or one value for all of them.
    columns: &'a [Vec<Value>],
    pub row: usize,
    /// The zone of the connection.
    pub zone: &'a Zone,
    pub result: Type,
    /// The last regular expression, and the text from which it was made.
    pub(super) regex: RefCell<Option<(String, Regex)>>,
    /// The keys of an array that is the same in all rows. Null has an empty key.
    keys: OnceCell<BTreeSet<Vec<u8>>>,
    created_bytes: Cell<usize>,
}

macro_rules! reader {
    ($name:ident -> $result:ty, $($pattern:pat => $value:expr),+) => {
        pub fn $name(&self, place: usize) -> $result {
            match self.value(place) {
                $($pattern => $value,)+
                other => unreachable!("argument {place} is {other:?}"),
            }
        }
    };
}

impl<'a> Arguments<'a> {
    pub fn new(columns: &'a [Vec<Value>], zone: &'a Zone, result: Type) -> Arguments<'a> {
        let (regex, keys, created_bytes) = Default::default();
        Arguments { columns, row: 0, zone, result, regex, keys, created_bytes }
    }

    pub fn value(&self, place: usize) -> &'a Value {
        match &self.columns[place][..] {
            [constant] => constant,
            all => &all[self.row],
        }
    }

    pub fn values(&self) -> impl Iterator<Item = &'a Value> {
        (0..self.columns.len()).map(|place| self.value(place))
    }

    pub fn has(&self, place: usize) -> bool {
        place < self.columns.len()
    }

    reader!(integer -> i64, Value::Integer(it) => *it);
    reader!(float -> f64, Value::Float(it) => *it);
    reader!(numeric -> &'a Numeric, Value::Numeric(it) => it);
    reader!(text -> &'a str, Value::Text(it) | Value::Json(it) => it);
    reader!(bytes -> &'a [u8], Value::Bytes(it) => it);
    reader!(interval -> Interval, Value::Interval(it) => *it);
    reader!(array -> &'a [Value], Value::Array(it) => it);
    // A moment is in UTC.
    reader!(time -> NaiveDateTime,
        Value::Local(it) | Value::Moment(it) => *it,
        Value::Date(it) => it.and_time(NaiveTime::MIN));

    /// The time on the clock of the connection.
    pub fn local(&self, place: usize) -> NaiveDateTime {
        match self.value(place) {
            Value::Moment(moment) => self.zone.local(*moment),
            _ => self.time(place),
        }
    }

    /// Applies a function to the keys of an array. A constant array is read once for all rows.
    pub fn with_keys<T>(
        &self,
        place: usize,
        apply: impl FnOnce(&BTreeSet<Vec<u8>>) -> T,
    ) -> Outcome<T> {
        if let Some(keys) = self.keys.get() {
            return Ok(apply(keys));
        }
        let keys = self.array(place).iter().map(Value::key).collect::<Outcome<BTreeSet<_>>>()?;
        let is_constant = self.columns[place].len() == 1;
        Ok(if is_constant { apply(self.keys.get_or_init(|| keys)) } else { apply(&keys) })
    }

    /// Counts memory that the function is about to use.
    pub fn reserve(&self, count: i64, each_bytes: usize) -> Outcome<()> {
        let bytes = usize::try_from(count).unwrap_or(0).saturating_mul(each_bytes);
        self.created_bytes.set(self.created_bytes.get().saturating_add(bytes));
        if self.created_bytes.get() > CREATED_BYTES_MAX {
            let message =
                format!("a function would create more than {CREATED_BYTES_MAX} bytes at once");
            return Err(Failure::new(state::OUT_OF_MEMORY, message));
        }
        Ok(())
    }
}
