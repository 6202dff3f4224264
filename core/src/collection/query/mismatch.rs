//! Notes about conditions that find nothing only because of a type, and about texts that are sorted or compared by their
//! bytes although they are amounts or times. The notes are based on a sample of the values of each field.

use super::aggregate::Kind;
use super::decimal::{Decimal, Printed};
use super::filter::{Node, Test, across};
use super::order::{compare, same_type};
use super::reading::nanos;
use super::{FieldPath, Filter, Reached, Reading, Sort};
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::Result;
use crate::limits::{NOTED_CONDITIONS_MAX, SAMPLE_VALUES_MAX};
use crate::sorting::ColdSort;

/// A sample of this size is complete if it has no text.
const VALUES_WITHOUT_TEXT: usize = 20;
/// The characters of a value that a note shows.
const SHOWN_CHARS_MAX: usize = 60;
/// The operands of a list that are examined.
const OPERANDS_MAX: usize = 10;

/// The conditions and sort fields that can get a note, each with the values that were seen so far.
pub struct Sample<'a> {
    subjects: Vec<Subject<'a>>,
    has_matches: bool,
}

struct Subject<'a> {
    /// The field, then the fields that `$elemMatch` names within it.
    paths: Vec<FieldPath>,
    usage: Usage<'a>,
    /// Scalars other than null.
    values: Vec<Value>,
}

enum Usage<'a> {
    Condition(&'a Test),
    Sort {
        descending: bool,
    },
    /// The stored values to which a condition or a sort applies a reading.
    Read(Reading),
}

impl<'a> Sample<'a> {
    /// An empty sample. `has_matches` is whether the query has found a record.
    pub fn new(filter: &'a Filter, sort: &'a Sort, has_matches: bool) -> Self {
        let mut sample = Sample { subjects: Vec::new(), has_matches };
        sample.collect(&filter.0, &[], false);
        sample.subjects.truncate(NOTED_CONDITIONS_MAX);
        for key in sort.fields().iter().filter(|_| has_matches) {
            let Some(path) = key.target.field() else { continue };
            sample.push(&[path], Usage::Sort { descending: key.descending });
        }
        sample
    }

    fn push(&mut self, paths: &[&FieldPath], usage: Usage<'a>) {
        let mut paths: Vec<FieldPath> = paths.iter().copied().cloned().collect();
        self.subjects.push(Subject { paths: paths.clone(), usage, values: Vec::new() });
        if let Some((reading, stored)) = paths.pop().as_ref().and_then(without_reading) {
            paths.push(stored);
            self.subjects.push(Subject { paths, usage: Usage::Read(reading), values: Vec::new() });
        }
    }

    /// Adds the conditions of a node. A negation is left out, because another type lets it find more and not less.
    fn collect(&mut self, node: &'a Node, outer: &[&'a FieldPath], is_itself: bool) {
        let (target, test) = match node {
            Node::And(nodes) | Node::Or(nodes) => {
                return nodes.iter().for_each(|node| self.collect(node, outer, is_itself));
            }
            Node::Not(_) | Node::Words(..) => return,
            Node::Is(target, test) => (target, test),
        };
        let Some(path) = target.field() else { return };
        let paths: Vec<&FieldPath> =
            outer.iter().copied().chain((!is_itself).then_some(path)).collect();
        match test {
            Test::Element(element) => self.collect(&element.node, &paths, element.is_itself),
            Test::Exists(_) => {}
            _ if self.has_matches && range_of_decimal_text(test).is_none() => {}
            _ => self.push(&paths, Usage::Condition(test)),
        }
    }

    /// Whether further documents are not needed.
    pub fn is_complete(&self) -> bool {
        self.subjects.iter().all(Subject::is_complete)
    }

    /// Adds the values of a document.
    pub fn add(&mut self, document: &Document) -> Result<()> {
        for subject in self.subjects.iter_mut().filter(|subject| !subject.is_complete()) {
            if let Some((path, inner)) = subject.paths.split_first() {
                let value = Reached::in_document(document.borrowed(), path)?.into_value();
                add_scalars(&value, inner, &mut subject.values);
            }
        }
        Ok(())
    }

    /// The notes, each one sentence with advice.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for note in self.subjects.iter().filter_map(|subject| subject.note(self.has_matches)) {
            if !notes.contains(&note) {
                notes.push(note);
            }
        }
        notes
    }
}

/// The reading of a path such as `$time(at)`, and the path in it.
fn without_reading(path: &FieldPath) -> Option<(Reading, FieldPath)> {
    let stored = path.as_str().split_once('(')?.1.strip_suffix(')')?;
    Some((path.reading()?, FieldPath::parse(stored).ok()?))
}

fn add_scalars(value: &Value, paths: &[FieldPath], values: &mut Vec<Value>) {
    match (value, paths) {
        _ if values.len() >= SAMPLE_VALUES_MAX => {}
        (Value::Array(items), _) => items.iter().for_each(|item| add_scalars(item, paths, values)),
        (Value::Object(object), [path, inner @ ..]) => {
            add_scalars(&Reached::in_object(object, path).into_value(), inner, values);
        }
        (Value::Null | Value::Object(_), _) | (_, [_, ..]) => {}
        (scalar, []) => values.push(scalar.clone()),
    }
}

impl Subject<'_> {
    fn is_complete(&self) -> bool {
        let is_text = |value: &Value| value.as_str().is_some();
        self.values.len() >= SAMPLE_VALUES_MAX
            || (self.values.len() >= VALUES_WITHOUT_TEXT && !self.values.iter().any(is_text))
    }

    fn note(&self, has_matches: bool) -> Option<String> {
        let field = self.paths.last()?.as_str();
        match self.usage {
            Usage::Sort { descending } => self.of_sort(field, descending),
            Usage::Read(reading) => self.of_reading(field, reading),
            Usage::Condition(test) => self.of_text_range(field, test).or_else(|| {
                let finds_nothing = !has_matches && !self.values.iter().any(|it| test.accepts(it));
                let (value, advice) = finds_nothing.then(|| self.advice(field, test))??;
                Some(format!(
                    "the condition on {field:?} cannot match values of type {}, such as {}; {advice}",
                    value.type_name(),
                    shown(value)
                ))
            }),
        }
    }

    /// The kind of all values, and one of them that is a text. `None` if they are of several kinds, or none is a text.
    fn kind_of_texts(&self) -> Option<(Kind, &Value)> {
        let mut values = self.values.iter().filter(|value| value.as_str() != Some(""));
        let text = values.clone().find(|value| value.as_str().is_some())?;
        let kind = Kind::of(text);
        (kind != Kind::Other && values.all(|value| Kind::of(value) == kind)).then_some((kind, text))
    }

    fn of_reading(&self, field: &str, reading: Reading) -> Option<String> {
        let mut values = self.values.iter().filter(|value| value.as_str() != Some(""));
        let value = shown(values.find(|value| reading.read(value).is_null())?);
        let (name, read) = match reading {
            Reading::Number => ("$number", "numbers and decimal text such as \"-12.50\""),
            Reading::Time => ("$time", "timestamps, texts with an offset, and numbers since 1970"),
        };
        Some(format!("{name}({field}) is null for values such as {value}; it reads only {read}"))
    }

    fn of_sort(&self, field: &str, descending: bool) -> Option<String> {
        let (kind, text) = self.kind_of_texts()?;
        let mut sorted: Vec<&Value> =
            self.values.iter().filter(|it| Kind::of(it) == kind).collect();
        sorted.cold_sort_by(|a, b| compare(a, b));
        let is_disordered = !sorted.is_sorted_by(|a, b| kind.compare(a, b).is_le());
        // Records outside of the sample are then likely to be in the wrong order. Codes of equal length are not.
        let (is_risky, what, reading) = match kind {
            Kind::Amount => {
                let has_point = |value: &&Value| value.as_str().is_some_and(|it| it.contains('.'));
                (sorted.iter().any(has_point), "numbers", "$number")
            }
            _ => (sorted.iter().any(|value| offset(value) != offset(text)), "times", "$time"),
        };
        let (text, sign) = (shown(text), if descending { "-" } else { "" });
        (is_disordered || is_risky).then(|| {
            format!(
                "{field:?} has texts such as {text}, which are sorted by their characters; to sort them as {what}, \
                 sort by '{sign}{reading}({field})'"
            )
        })
    }

    /// The note for a range that compares decimal texts by their bytes, if numbers would give another result.
    fn of_text_range(&self, field: &str, test: &Test) -> Option<String> {
        let operand = range_of_decimal_text(test)?;
        self.kind_of_texts().filter(|(kind, _)| *kind == Kind::Amount)?;
        let number = operand.exact().unwrap_or_else(|| across::decimal_operand(&operand));
        let as_numbers = with_operand(test, &number)?;
        let mut amounts = self.values.iter().filter(|value| Kind::of(value) == Kind::Amount);
        let value = amounts.find(|value| test.accepts(value) != as_numbers.accepts(value))?;
        Some(format!(
            "the condition on {field:?} compares texts such as {} by their characters; to compare numbers, write the \
             operand as {}",
            shown(value),
            json(&number)
        ))
    }

    /// A value that the test misses because of its type, and what to write instead.
    fn advice(&self, field: &str, test: &Test) -> Option<(&Value, String)> {
        let first = self.values.first()?;
        let operands = match test {
            Test::Side(_, operand) => std::slice::from_ref(operand),
            Test::Equals(_) | Test::In(_) => test.listed(),
            _ if self.values.iter().any(|value| value.as_str().is_some()) => return None,
            _ => {
                let advice = "it searches texts, so use a range with $gte and $lt instead";
                return Some((first, advice.to_owned()));
            }
        };
        let is_scalar = |operand: &&Value| match operand {
            Value::Null | Value::Array(_) => false,
            Value::Object(_) => across::marked(operand).is_some(),
            _ => true,
        };
        let operands: Vec<&Value> = operands.iter().filter(is_scalar).take(OPERANDS_MAX).collect();
        let others = operands.iter().flat_map(|operand| other_forms(operand, first));
        let others: Vec<Value> = others.collect();
        let written = |other: &Value| format!("write the operand as {}", json(other));

        // A text as operand would compare such amounts by their characters.
        let has_comma = |value: &&Value| {
            let text = value.as_str().filter(|text| text.contains(','));
            text.is_some_and(|text| Decimal::parse(&text.replace(['.', ','], "")).is_some())
        };
        if matches!(test, Test::Side(_, Value::Int(_) | Value::Float(_)))
            && let Some(value) = self.values.iter().find(has_comma)
        {
            let advice = "store amounts as numbers, or as texts with a decimal point and no comma";
            return Some((value, advice.to_owned()));
        }

        // Another form of the operand finds a value.
        for other in &others {
            let Some(changed) = with_operand(test, other) else { continue };
            if let Some(value) = self.values.iter().find(|value| changed.accepts(value)) {
                return Some((value, written(other)));
            }
        }

        // Otherwise the type is only the cause if no value can be compared at all.
        let fits = |operand: &Value| self.values.iter().any(|it| is_comparable(test, it, operand));
        if operands.is_empty() || operands.iter().any(|operand| fits(operand)) {
            return None;
        }
        let has_time = operands.iter().any(|operand| operand.as_timestamp().is_some());
        let advice = match others.iter().find(|other| fits(other)) {
            _ if has_time && !Reading::Time.read(first).is_null() => {
                format!("name the field as \"$time({field})\"")
            }
            Some(other) => written(other),
            None => "write the operand like this value".to_owned(),
        };
        Some((first, advice))
    }
}

/// The operand of a range, if it is decimal text.
fn range_of_decimal_text(test: &Test) -> Option<Decimal<'_>> {
    if let Test::Side(_, Value::String(text)) = test { Decimal::parse(text) } else { None }
}

/// The test with another operand.
fn with_operand(test: &Test, operand: &Value) -> Option<Test> {
    if let Test::Side(side, _) = test {
        return Some(Test::Side(*side, operand.clone()));
    }
    match Filter::parse(&Object::from_iter([("value", operand)])).ok()?.0 {
        Node::Is(_, test) => Some(test),
        _ => None,
    }
}

fn is_comparable(test: &Test, value: &Value, operand: &Value) -> bool {
    match (test, operand) {
        (Test::Side(..), _) | (_, Value::Timestamp(_) | Value::Object(_)) => {
            across::order(value, operand).is_some()
        }
        _ => same_type(value, operand),
    }
}

/// The operand in other types, the most helpful first. `example` is a value of the field.
fn other_forms(operand: &Value, example: &Value) -> Vec<Value> {
    let mut forms = Vec::new();
    if let Some(decimal) = Decimal::of(operand, &mut Printed::default()) {
        forms.extend(decimal.exact().filter(|_| operand.as_str().is_some()));
        forms.push(across::decimal_operand(&decimal));
    }
    match operand {
        Value::Bool(flag) => forms.push(flag.to_string().into()),
        Value::Int(int) => forms.push(int.to_string().into()),
        Value::String(text) => {
            forms.extend(text.parse::<bool>().ok().map(Value::Bool));
            // A year, a month, a day or a time without an offset.
            let ends = ["Z", "T00:00Z", "-01T00:00Z", "-01-01T00:00Z"];
            let time =
                ends.iter().find_map(|end| Timestamp::parse_loosely(&format!("{text}{end}")));
            forms.extend(time.map(Value::Timestamp));
        }
        Value::Timestamp(time) => forms.extend(as_local_text(*time, example)),
        _ => {}
    }
    forms.extend(Some(Reading::Time.read(operand)).filter(|it| !it.is_null() && it != operand));
    forms
}

/// The time in UTC, written like `example`, if that is a date or a time without an offset.
fn as_local_text(time: Timestamp, example: &Value) -> Option<Value> {
    let example = example.as_str().filter(|text| Timestamp::parse_loosely(text).is_none())?;
    Timestamp::parse_loosely(&format!("{}T00:00Z", example.get(..10)?))?;
    let text = time.to_string().replace('T', example.get(10..11).unwrap_or("T"));
    Some(text.trim_end_matches('Z').chars().take(example.len()).collect::<String>().into())
}

/// The offset of a time as text, in minutes.
fn offset(value: &Value) -> Option<i128> {
    let local = Timestamp::nanos_of_text(&format!("{}Z", value.as_str()?.get(..16)?))?;
    let minute = |nanos: i128| nanos.div_euclid(60_000_000_000);
    Some(minute(local) - minute(nanos(value)?))
}

fn json(value: &Value) -> String {
    serde_json::to_string(value).unwrap_or_else(|_| value.type_name().to_owned())
}

/// A value as JSON for a message. A long one is shortened.
pub(super) fn shown(value: &Value) -> String {
    let text = json(value);
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((cut, _)) => format!("{}…", &text[..cut]),
        None => text,
    }
}
