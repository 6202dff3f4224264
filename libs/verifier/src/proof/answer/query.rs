//! Queries that a completeness proof (an *answer*) can prove, and the *window* that answers them: a range of
//! the entries of a map. A filter has the same meaning as in an ordinary query. If it would also match values
//! outside the window, the query is refused.

use std::ops::Range;

use super::{MapDefinition, ValueKinds};
use crate::document::fields::decimal::{Decimal, NumberBuffer};
use crate::document::fields::order;
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::{Error, Result, check_limit};

const KEY_FIELD: &str = "$key";
/// Limit of a filter. Sixteen values of an index are shorter.
const FILTER_BYTES_MAX: usize = 64 << 10;

/// What an answer shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResultForm {
    /// The newest revisions that match.
    #[default]
    Records,
    /// All revisions of one key.
    History,
    /// The count of the newest revisions that match, and the sum of their amounts.
    Totals,
}

impl ResultForm {
    /// The form that a caller's two flags name.
    pub fn of(history: bool, totals: bool) -> Result<ResultForm> {
        match (history, totals) {
            (true, true) => {
                Err(Error::invalid("a completeness proof has a history or totals, but not both"))
            }
            (true, false) => Ok(ResultForm::History),
            (false, true) => Ok(ResultForm::Totals),
            (false, false) => Ok(ResultForm::Records),
        }
    }

    /// The name in files and reports.
    pub fn as_str(self) -> &'static str {
        match self {
            ResultForm::Records => "records",
            ResultForm::History => "history",
            ResultForm::Totals => "totals",
        }
    }
}

/// The query whose result an answer proves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenQuery {
    /// Equalities on the first fields of a map, and at most one range or `$prefix` on the next one. The map of the
    /// keys has the field `$key`.
    pub filter: Document,
    /// What the answer shows.
    pub form: ResultForm,
    /// Later leaves are ignored.
    pub as_of_seq: Option<u64>,
}

/// A boundary between the entries of a map. An entry is below it if its value and its position are.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bound {
    /// Compared with the value.
    pub bytes: Vec<u8>,
    /// Compared with the position, if the bytes are the whole value.
    pub seq: u64,
}

impl Bound {
    /// The bound before all values that begin with `bytes`.
    pub fn before(bytes: Vec<u8>) -> Bound {
        Bound { bytes, seq: 0 }
    }

    /// Whether an entry is below this bound.
    pub fn is_above(&self, value: &[u8], seq: u64) -> bool {
        (value, seq) < (&self.bytes[..], self.seq)
    }
}

/// The bound before all revisions of `key`. Its bytes are their value.
pub fn key_bound(key: &str) -> Bound {
    let mut bytes = Vec::with_capacity(key.len() + 2);
    order::encode_text(key, false, &mut bytes);
    Bound::before(bytes)
}

/// The bound after all values that begin with `bytes`.
pub fn bound_after_prefix(bytes: &[u8]) -> Bound {
    let Some(index) = bytes.iter().rposition(|byte| *byte < 0xff) else {
        return Bound::before(vec![0xff]);
    };
    Bound::before([&bytes[..index], &[bytes[index] + 1]].concat())
}

impl ProvenQuery {
    /// The key, if the filter names exactly one.
    pub fn key(&self) -> Option<String> {
        let filter = self.filter.to_object();
        let operand = equality_operand(filter.get(KEY_FIELD).filter(|_| filter.len() == 1)?)?;
        operand.as_str().map(str::to_owned)
    }

    /// Whether the filter names the first fields of a map, and no others, and the map allows the form.
    pub fn fits(&self, definition: &MapDefinition) -> bool {
        let filter = self.filter.to_object();
        let filtered_fields =
            field_names(definition).into_iter().take_while(|name| filter.contains(name));
        filtered_fields.count() == filter.len()
            && match self.form {
                ResultForm::Records => true,
                ResultForm::History => definition.is_key_map(),
                ResultForm::Totals => !definition.is_key_map(),
            }
    }

    /// Refuses a query that no map could answer.
    pub fn check(&self) -> Result<()> {
        check_limit("the size of a filter in bytes", self.filter.len_bytes(), FILTER_BYTES_MAX)?;
        match self.form {
            ResultForm::History if self.key().is_none() => {
                Err(Error::invalid(r#"a history needs one key: the filter {"$key": KEY}"#))
            }
            ResultForm::Totals if self.as_of_seq.is_some() => Err(Error::invalid(
                "totals cannot be proven for an earlier position in the log; leave out as_of_seq",
            )),
            _ => Ok(()),
        }
    }

    /// The window of a map whose fields have values of these `kinds`. Fails with `invalid_argument` if there is none.
    pub fn window(&self, definition: &MapDefinition, kinds: &[ValueKinds]) -> Result<Range<Bound>> {
        self.check()?;
        if !self.fits(definition) {
            return Err(Error::invalid("the filter does not name the first fields of the map"));
        }
        let filter = self.filter.try_to_object()?;
        let mut prefix = Vec::new();
        for (index, name) in field_names(definition).into_iter().enumerate() {
            let Some(condition) = filter.get(name) else { break };
            let field = MapField { name, kinds: kinds.get(index).copied().unwrap_or_default() };
            match (equality_operand(condition), condition.as_object()) {
                (Some(operand), _) => {
                    order::encode(&field.convert_operand(operand, false)?, false, &mut prefix)
                }
                (None, Some(operators)) if index + 1 == filter.len() => {
                    return field.range_window(&prefix, operators);
                }
                _ => {
                    return Err(field.unprovable_error(
                        "only the last field that the filter names can have a range",
                    ));
                }
            }
        }
        let high = bound_after_prefix(&prefix);
        Ok(Bound::before(if prefix.is_empty() { vec![0x01] } else { prefix })..high)
    }
}

fn field_names(definition: &MapDefinition) -> Vec<&str> {
    if definition.is_key_map() { vec![KEY_FIELD] } else { definition.fields().collect() }
}

fn sole_field<'o>(object: &'o Object, name: &str) -> Option<&'o Value> {
    object.get(name).filter(|_| object.len() == 1)
}

/// The operand, if the condition is an equality.
pub(super) fn equality_operand(condition: &Value) -> Option<&Value> {
    match condition.as_object() {
        Some(object) if sole_field(object, "$decimal").is_none() => sole_field(object, "$eq"),
        _ => Some(condition),
    }
}

struct MapField<'a> {
    name: &'a str,
    kinds: ValueKinds,
}

impl MapField<'_> {
    fn unprovable_error(&self, reason: &str) -> Error {
        Error::invalid(format!("the condition on {:?} cannot be proven: {reason}", self.name))
    }

    /// The value of the map that an operand stands for.
    fn convert_operand(&self, operand: &Value, is_range_bound: bool) -> Result<Value> {
        let time_nanos =
            operand.as_str().filter(|_| is_range_bound).and_then(Timestamp::nanos_of_text);
        let (value, conflicting_kinds, conversion) = match (operand, time_nanos) {
            (Value::String(_), _) if self.name == KEY_FIELD => return Ok(operand.clone()),
            _ if self.name == KEY_FIELD => return Err(self.unprovable_error("keys are texts")),
            (_, Some(nanos)) => {
                let time = Timestamp::from_nanos(nanos).filter(|_| nanos % 1000 == 0);
                let time =
                    time.ok_or_else(|| self.unprovable_error("a time has at most six decimals"))?;
                (time.into(), ValueKinds::TEXT | ValueKinds::TIME_NUMBER, "$time")
            }
            (Value::Timestamp(_), _) => {
                (operand.clone(), ValueKinds::TIME_TEXT | ValueKinds::TIME_NUMBER, "$time")
            }
            (Value::Int(_) | Value::Float(_), _) if is_range_bound => {
                (operand.clone(), ValueKinds::DECIMAL_TEXT, "$number")
            }
            (Value::Array(_) | Value::Object(_), _) => {
                let decimal = operand.as_object().and_then(|object| sole_field(object, "$decimal"));
                let decimal = decimal
                    .ok_or_else(|| self.unprovable_error("its operand is an array or an object"))?;
                let number = Decimal::from_value(decimal, &mut NumberBuffer::default())
                    .and_then(|it| it.to_exact_number());
                let number = number.ok_or_else(|| {
                    self.unprovable_error("$decimal needs an amount that a number can hold")
                })?;
                (number, ValueKinds::DECIMAL_TEXT, "$number")
            }
            _ => return Ok(operand.clone()),
        };
        if self.kinds.0 & conflicting_kinds != 0 {
            let name = self.name;
            return Err(self.unprovable_error(&format!(
                "it also matches values of other types, which this field has; make an index on {conversion}({name}) provable, and use \
                 this name in the filter"
            )));
        }
        Ok(value)
    }

    fn range_window(&self, prefix: &[u8], operators: &Object) -> Result<Range<Bound>> {
        if let Some(text_prefix) = sole_field(operators, "$prefix") {
            let start = text_prefix
                .as_str()
                .ok_or_else(|| self.unprovable_error("$prefix takes a text"))?;
            let low = [prefix, &order::encode_prefix(start)].concat();
            return Ok(Bound::before(low.clone())..bound_after_prefix(&low));
        }
        let unsupported_error = || {
            self.unprovable_error(
                "use a value, $eq, $prefix, or a range with $gt or $gte and $lt or $lte",
            )
        };
        let mut low = None;
        let mut high = None;
        let mut type_prefix = None;
        for (operator, operand) in operators.iter() {
            let (bound_slot, is_after) = match operator {
                "$gte" | "$gt" => (&mut low, operator == "$gt"),
                "$lt" | "$lte" => (&mut high, operator == "$lte"),
                _ => return Err(unsupported_error()),
            };
            let value = self.convert_operand(operand, true)?;
            let mut bytes = prefix.to_vec();
            if matches!(value, Value::Null | Value::Bool(_)) {
                return Err(
                    self.unprovable_error("a range is over numbers, texts, binary values or times")
                );
            }
            order::encode(&value, false, &mut bytes);
            let prefix_with_type_tag = bytes[..=prefix.len()].to_vec();
            if *type_prefix.get_or_insert_with(|| prefix_with_type_tag.clone())
                != prefix_with_type_tag
            {
                return Err(self.unprovable_error("the two ends of its range have different types"));
            }
            if bound_slot
                .replace(if is_after { bound_after_prefix(&bytes) } else { Bound::before(bytes) })
                .is_some()
            {
                return Err(unsupported_error());
            }
        }
        let type_prefix = type_prefix.ok_or_else(unsupported_error)?;
        let high = high.unwrap_or_else(|| bound_after_prefix(&type_prefix));
        let low = low.unwrap_or(Bound::before(type_prefix));
        if low < high { Ok(low..high) } else { Err(self.unprovable_error("its range is empty")) }
    }
}
