//! Reads values from Arrow arrays, and builds arrays of values.

use std::sync::Arc;

use chrono::{DateTime, NaiveDate, NaiveTime, TimeDelta};
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BinaryViewArray, BooleanArray, Date32Array,
    Float64Array, Int16Array, Int32Array, Int64Array, IntervalMonthDayNanoArray, LargeBinaryArray,
    ListArray, NullArray, StringArray, Time64MicrosecondArray, TimestampMicrosecondArray,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::cast_with_options;
use datafusion::arrow::datatypes::{
    DataType, Date32Type, Field, Float64Type, Int64Type, IntervalMonthDayNano,
    IntervalMonthDayNanoType, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::format::DEFAULT_CAST_OPTIONS;

use crate::failure::{Failure, Outcome, state};
use crate::values::{Interval, Numeric, Type, Value, Zone, time, too_large};

const FIRST_DAY: NaiveDate = DateTime::UNIX_EPOCH.naive_utc().date();

/// All values of an array.
pub fn read(array: &dyn Array) -> Outcome<Vec<Value>> {
    fn all<T>(
        items: impl IntoIterator<Item = Option<T>>,
        value: impl Fn(T) -> Outcome<Value>,
    ) -> Outcome<Vec<Value>> {
        items.into_iter().map(|item| item.map_or(Ok(Value::Null), &value)).collect()
    }
    let Some(of) = Type::of(array.data_type()) else {
        let message = format!("values of the type {} are not supported", array.data_type());
        return Err(Failure::new(state::NOT_SUPPORTED, message));
    };
    let cast = |to: DataType| cast_with_options(array, &to, &DEFAULT_CAST_OPTIONS);
    let micros = TimeUnit::Microsecond;
    match of {
        Type::Unknown => Ok(vec![Value::Null; array.len()]),
        Type::Boolean => all(array.as_boolean(), |it| Ok(Value::Boolean(it))),
        Type::Smallint | Type::Integer | Type::Bigint => {
            all(cast(DataType::Int64)?.as_primitive::<Int64Type>(), |it| Ok(Value::Integer(it)))
        }
        Type::Numeric => all(cast(DataType::LargeUtf8)?.as_string::<i64>(), |it| {
            Numeric::parse(it).map(Value::Numeric)
        }),
        Type::Float => {
            all(cast(DataType::Float64)?.as_primitive::<Float64Type>(), |it| Ok(Value::Float(it)))
        }
        Type::Text => {
            all(cast(DataType::Utf8)?.as_string::<i32>(), |it| Ok(Value::Text(it.into())))
        }
        Type::Json => {
            all(cast(DataType::Utf8View)?.as_string_view(), |it| Ok(Value::Json(it.into())))
        }
        Type::Bytes => all(array.as_binary::<i32>(), |it| Ok(Value::Bytes(it.into()))),
        Type::Date => all(array.as_primitive::<Date32Type>(), |days| {
            let date = FIRST_DAY.checked_add_signed(TimeDelta::days(days.into()));
            date.map(Value::Date).ok_or_else(|| too_large(of))
        }),
        Type::Time => {
            all(cast(DataType::Time64(micros))?.as_primitive::<Time64MicrosecondType>(), |it| {
                Ok(Value::Time(NaiveTime::MIN + TimeDelta::microseconds(it)))
            })
        }
        Type::Local | Type::Moment => {
            let (zone, value): (_, fn(_) -> Value) = match of {
                Type::Moment => (Some("UTC".into()), Value::Moment),
                _ => (None, Value::Local),
            };
            let times = cast(DataType::Timestamp(micros, zone))?;
            all(times.as_primitive::<TimestampMicrosecondType>(), |it| {
                time::of_micros(it).map(value)
            })
        }
        Type::Interval => all(array.as_primitive::<IntervalMonthDayNanoType>(), |it| {
            let (months, days) = (it.months.into(), it.days.into());
            Ok(Value::Interval(Interval { months, days, micros: it.nanoseconds / 1000 }))
        }),
        Type::Array(_) => all(array.as_list::<i32>().iter(), |it| read(&it).map(Value::Array)),
    }
}

/// An array of values that have this type. It fails if one of them is out of the type's range.
pub fn array_of(values: Vec<Value>, of: Type, zone: &Zone) -> Outcome<ArrayRef> {
    /// `$item` is `None` for a value that is out of range.
    macro_rules! collect {
        ($array:ty, $variant:ident($name:ident) => $item:expr) => {{
            let item = |value| match value {
                Value::Null => Ok(None),
                Value::$variant($name) => $item.map(Some).ok_or_else(|| too_large(of)),
                other => {
                    Err(Failure::new(state::INTERNAL, format!("{other:?} is not of type {of}")))
                }
            };
            values.into_iter().map(item).collect::<Outcome<$array>>()?
        }};
    }
    let micros = |it| Some(time::micros(it)).filter(|_| time::has_text(&it));
    Ok(match of {
        Type::Unknown => Arc::new(NullArray::new(values.len())),
        Type::Boolean => Arc::new(collect!(BooleanArray, Boolean(it) => Some(it))),
        Type::Smallint => Arc::new(collect!(Int16Array, Integer(it) => i16::try_from(it).ok())),
        Type::Integer => Arc::new(collect!(Int32Array, Integer(it) => i32::try_from(it).ok())),
        Type::Bigint => Arc::new(collect!(Int64Array, Integer(it) => Some(it))),
        Type::Numeric => Arc::new(
            collect!(LargeBinaryArray, Numeric(it) => it.is_in_range().then(|| it.to_string())),
        ),
        Type::Float => Arc::new(collect!(Float64Array, Float(it) => Some(it))),
        Type::Text => Arc::new(collect!(StringArray, Text(it) => Some(it))),
        Type::Bytes => Arc::new(collect!(BinaryArray, Bytes(it) => Some(it))),
        Type::Json => Arc::new(collect!(BinaryViewArray, Json(it) => Some(it))),
        Type::Date => Arc::new(collect!(Date32Array, Date(it) => {
            i32::try_from((it - FIRST_DAY).num_days()).ok().filter(|_| time::has_text(&it))
        })),
        Type::Time => Arc::new(
            collect!(Time64MicrosecondArray, Time(it) => (it - NaiveTime::MIN).num_microseconds()),
        ),
        Type::Local => Arc::new(collect!(TimestampMicrosecondArray, Local(it) => micros(it))),
        Type::Moment => Arc::new(
            collect!(TimestampMicrosecondArray, Moment(it) => micros(it))
                .with_timezone(zone.name()),
        ),
        Type::Interval => Arc::new(collect!(IntervalMonthDayNanoArray, Interval(it) => parts(it))),
        Type::Array(element) => {
            let (mut items, mut lengths, mut is_valid) = (Vec::new(), Vec::new(), Vec::new());
            for value in values {
                is_valid.push(!value.is_null());
                let own = if let Value::Array(own) = value { own } else { Vec::new() };
                lengths.push(own.len());
                items.extend(own);
            }
            let field = Arc::new(Field::new_list_field(element.data_type(zone), true));
            let (offsets, items) =
                (OffsetBuffer::from_lengths(lengths), array_of(items, *element, zone)?);
            Arc::new(ListArray::try_new(field, offsets, items, Some(is_valid.into()))?)
        }
    })
}

fn parts(interval: Interval) -> Option<IntervalMonthDayNano> {
    let (months, days) = (interval.months.try_into().ok()?, interval.days.try_into().ok()?);
    Some(IntervalMonthDayNano::new(months, days, interval.micros.checked_mul(1000)?))
}
