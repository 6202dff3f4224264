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

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::values::{Interval, Numeric, SqlTimeZone, Value, ValueType, out_of_range_error, time};

const UNIX_EPOCH_DATE: NaiveDate = DateTime::UNIX_EPOCH.naive_utc().date();

/// All values of an array.
pub fn values_from_array(array: &dyn Array) -> SqlResult<Vec<Value>> {
    fn convert_all<T>(
        items: impl IntoIterator<Item = Option<T>>,
        value: impl Fn(T) -> SqlResult<Value>,
    ) -> SqlResult<Vec<Value>> {
        items.into_iter().map(|item| item.map_or(Ok(Value::Null), &value)).collect()
    }
    let Some(sql_type) = ValueType::from_arrow(array.data_type()) else {
        let message = format!("values of the type {} are not supported", array.data_type());
        return Err(SqlError::new(sqlstate::NOT_SUPPORTED, message));
    };
    let cast = |to: DataType| cast_with_options(array, &to, &DEFAULT_CAST_OPTIONS);
    let micros = TimeUnit::Microsecond;
    match sql_type {
        ValueType::Unknown => Ok(vec![Value::Null; array.len()]),
        ValueType::Boolean => convert_all(array.as_boolean(), |it| Ok(Value::Boolean(it))),
        ValueType::Smallint | ValueType::Integer | ValueType::Bigint => {
            convert_all(cast(DataType::Int64)?.as_primitive::<Int64Type>(), |it| {
                Ok(Value::Integer(it))
            })
        }
        ValueType::Numeric => convert_all(cast(DataType::LargeUtf8)?.as_string::<i64>(), |it| {
            Numeric::parse(it).map(Value::Numeric)
        }),
        ValueType::Float => {
            convert_all(cast(DataType::Float64)?.as_primitive::<Float64Type>(), |it| {
                Ok(Value::Float(it))
            })
        }
        ValueType::Text => {
            convert_all(cast(DataType::Utf8)?.as_string::<i32>(), |it| Ok(Value::Text(it.into())))
        }
        ValueType::Json => {
            convert_all(cast(DataType::Utf8View)?.as_string_view(), |it| Ok(Value::Json(it.into())))
        }
        ValueType::Bytes => convert_all(array.as_binary::<i32>(), |it| Ok(Value::Bytes(it.into()))),
        ValueType::Date => convert_all(array.as_primitive::<Date32Type>(), |days| {
            let date = UNIX_EPOCH_DATE.checked_add_signed(TimeDelta::days(days.into()));
            date.map(Value::Date).ok_or_else(|| out_of_range_error(sql_type))
        }),
        ValueType::Time => convert_all(
            cast(DataType::Time64(micros))?.as_primitive::<Time64MicrosecondType>(),
            |it| Ok(Value::Time(NaiveTime::MIN + TimeDelta::microseconds(it))),
        ),
        ValueType::Timestamp | ValueType::TimestampTz => {
            let (zone, value): (_, fn(_) -> Value) = match sql_type {
                ValueType::TimestampTz => (Some("UTC".into()), Value::TimestampTz),
                _ => (None, Value::Timestamp),
            };
            let times = cast(DataType::Timestamp(micros, zone))?;
            convert_all(times.as_primitive::<TimestampMicrosecondType>(), |it| {
                time::from_unix_micros(it).map(value)
            })
        }
        ValueType::Interval => {
            convert_all(array.as_primitive::<IntervalMonthDayNanoType>(), |it| {
                let (months, days) = (it.months.into(), it.days.into());
                Ok(Value::Interval(Interval { months, days, micros: it.nanoseconds / 1000 }))
            })
        }
        ValueType::Array(_) => convert_all(array.as_list::<i32>().iter(), |it| {
            values_from_array(&it).map(Value::Array)
        }),
    }
}

/// An array of values that have this type. It fails if one of them is out of the type's range.
pub fn array_from_values(
    values: Vec<Value>,
    of: ValueType,
    zone: &SqlTimeZone,
) -> SqlResult<ArrayRef> {
    /// `$item` is `None` for a value that is out of range.
    macro_rules! collect {
        ($array:ty, $variant:ident($name:ident) => $item:expr) => {{
            let item = |value| match value {
                Value::Null => Ok(None),
                Value::$variant($name) => $item.map(Some).ok_or_else(|| out_of_range_error(of)),
                other => {
                    Err(SqlError::new(sqlstate::INTERNAL, format!("{other:?} is not of type {of}")))
                }
            };
            values.into_iter().map(item).collect::<SqlResult<$array>>()?
        }};
    }
    let checked_micros = |it| time::has_four_digit_year(&it).then(|| time::to_unix_micros(it));
    Ok(match of {
        ValueType::Unknown => Arc::new(NullArray::new(values.len())),
        ValueType::Boolean => Arc::new(collect!(BooleanArray, Boolean(it) => Some(it))),
        ValueType::Smallint => {
            Arc::new(collect!(Int16Array, Integer(it) => i16::try_from(it).ok()))
        }
        ValueType::Integer => Arc::new(collect!(Int32Array, Integer(it) => i32::try_from(it).ok())),
        ValueType::Bigint => Arc::new(collect!(Int64Array, Integer(it) => Some(it))),
        ValueType::Numeric => Arc::new(
            collect!(LargeBinaryArray, Numeric(it) => it.is_in_range().then(|| it.to_string())),
        ),
        ValueType::Float => Arc::new(collect!(Float64Array, Float(it) => Some(it))),
        ValueType::Text => Arc::new(collect!(StringArray, Text(it) => Some(it))),
        ValueType::Bytes => Arc::new(collect!(BinaryArray, Bytes(it) => Some(it))),
        ValueType::Json => Arc::new(collect!(BinaryViewArray, Json(it) => Some(it))),
        ValueType::Date => Arc::new(collect!(Date32Array, Date(it) => {
            i32::try_from((it - UNIX_EPOCH_DATE).num_days()).ok().filter(|_| time::has_four_digit_year(&it))
        })),
        ValueType::Time => Arc::new(
            collect!(Time64MicrosecondArray, Time(it) => (it - NaiveTime::MIN).num_microseconds()),
        ),
        ValueType::Timestamp => {
            Arc::new(collect!(TimestampMicrosecondArray, Timestamp(it) => checked_micros(it)))
        }
        ValueType::TimestampTz => Arc::new(
            collect!(TimestampMicrosecondArray, TimestampTz(it) => checked_micros(it))
                .with_timezone(zone.name()),
        ),
        ValueType::Interval => {
            Arc::new(collect!(IntervalMonthDayNanoArray, Interval(it) => to_arrow_interval(it)))
        }
        ValueType::Array(element) => {
            let (mut items, mut lengths, mut is_valid) = (Vec::new(), Vec::new(), Vec::new());
            for value in values {
                is_valid.push(!value.is_null());
                let elements =
                    if let Value::Array(elements) = value { elements } else { Vec::new() };
                lengths.push(elements.len());
                items.extend(elements);
            }
            let field = Arc::new(Field::new_list_field(element.to_arrow(zone), true));
            let (offsets, items) =
                (OffsetBuffer::from_lengths(lengths), array_from_values(items, *element, zone)?);
            Arc::new(ListArray::try_new(field, offsets, items, Some(is_valid.into()))?)
        }
    })
}

fn to_arrow_interval(interval: Interval) -> Option<IntervalMonthDayNano> {
    let (months, days) = (interval.months.try_into().ok()?, interval.days.try_into().ok()?);
    Some(IntervalMonthDayNano::new(months, days, interval.micros.checked_mul(1000)?))
}
