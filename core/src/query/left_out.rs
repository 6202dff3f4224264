//! The values that a query could not compare, sort or add: their warnings, and the filters that count
//! them.
//!
//! A query only notices whether it has met such a value, which costs little. If it has, each [`Subject`] is counted
//! by a query of its own (`shard/read/find/doubts.rs`). So the number does not depend on indexes and columns.

mod advice;
pub(crate) mod names;

use std::sync::Arc;

pub(super) use self::advice::shown;
use super::decimal::Decimal;
use super::filter::unfit::{self, Unfit};
use super::filter::{Node, Test};
use super::{EventTime, FieldPath, Filter, IndexFields, Sort, Source, Target, Warning, time};
use crate::document::Value;
use crate::error::Result;
use crate::limits::{NOTED_FIELDS_MAX, SORT_FIELDS_MAX};

/// A follow-up query that counts the skipped values of one field, and from which a warning is made.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Subject {
    /// The field as the query names it.
    pub path: FieldPath,
    /// The class of stored values that the query cannot use.
    unfit: Unfit,
    /// The records to count.
    pub filter: Filter,
    /// Whether the field is sorted in descending order. The advice in the warning keeps this direction.
    is_descending: bool,
    /// Whether the query has met no value of the field. If its name is wrong, the warning counts exactly 0 records.
    pub is_absent: bool,
}

impl Subject {
    fn new(path: &FieldPath, unfit: Unfit, among: Node) -> Self {
        let filter = Filter(Node::and([unfit.clone().at(path), among]));
        Subject { path: path.clone(), unfit, filter, is_descending: false, is_absent: false }
    }

    /// The values for which `target` is null, if it is a conversion such as `$number(size)`.
    pub fn of_reading(target: &Target, among: &Filter) -> Option<Self> {
        let path = target.field()?;
        let filter = Filter(Node::and([unfit::unread(path)?, among.0.clone()]));
        Some(Subject { filter, ..Subject::new(path, Unfit::Any, Node::all()) })
    }

    /// A field that may be misspelt.
    pub fn of_absent(path: &FieldPath) -> Self {
        let stored = unfit::stored(path).unwrap_or_else(|| path.clone());
        Subject { is_absent: true, ..Subject::new(&stored, Unfit::Any, Node::all()) }
    }

    /// The fields that may be misspelt, if the result of `filter` is empty.
    pub fn of_result(filter: &Filter, is_empty: bool) -> Vec<Self> {
        let needed = if is_empty { names::needed(&filter.0) } else { Default::default() };
        needed.into_iter().take(NOTED_FIELDS_MAX).map(Subject::of_absent).collect()
    }

    /// The values that are not an event time.
    pub fn of_time(time: &Arc<EventTime>, among: &Filter) -> Self {
        Subject::new(time.field(), Unfit::NoTime(time.clone()), among.0.clone())
    }

    /// All event times, if `filter` compares them with a text that is not a time.
    pub fn of_operand(time: &EventTime, filter: &Filter) -> Option<Self> {
        let (path, tests) = filter.typed_tests().into_iter().find(|it| it.0 == *time.field())?;
        let operand = tests.iter().find_map(|test| test.unread_operand(time))?;
        let all = Subject::new(&path, Unfit::Any, Node::and([]));
        Some(Subject { unfit: Unfit::Operand(operand.clone()), ..all })
    }

    /// The event times that have no hour.
    pub fn of_days(time: &Arc<EventTime>, among: &Filter) -> Self {
        Subject::new(time.field(), Unfit::Days(time.clone()), among.0.clone())
    }

    /// The texts that a minimum or a maximum cannot compare by their meaning.
    pub fn of_extreme(path: &FieldPath, among: &Filter) -> Self {
        Subject::new(path, Unfit::OtherTexts, among.0.clone())
    }

    /// The fields of the conditions.
    pub fn of_filter(filter: &Filter) -> Vec<Self> {
        let undecided = Filter(filter.undecided());
        let mut subjects = Vec::new();
        for (path, tests) in filter.typed_tests().into_iter().take(NOTED_FIELDS_MAX) {
            subjects.extend(Subject::of_reading(&Target::Field(path.clone()), &undecided));
            subjects.push(Subject::new(&path, Unfit::For(tests), undecided.0.clone()));
        }
        subjects
    }

    /// Filters that find type mismatches in the parts of an index that a query with `filter` does not read.
    pub fn probes(filter: &Filter, index: &IndexFields) -> Vec<Filter> {
        let probe = |(path, tests): (FieldPath, Vec<Test>)| {
            let earlier = &index.fields()[..index.position(&path)?];
            let is_earlier = |node: &&Node| match node {
                Node::Is(target, _) => earlier.iter().any(|field| field.target == *target),
                _ => false,
            };
            let own = unfit::unread(&path).unwrap_or_else(|| Unfit::Elsewhere(tests).at(&path));
            let others = filter.0.conjuncts().iter().filter(is_earlier).cloned();
            Some(Filter(Node::and(others.chain([own]))))
        };
        filter.typed_tests().into_iter().filter_map(probe).collect()
    }

    /// The warning for a query that has met a type mismatch, if none is among the `examined` newest records.
    pub fn uncounted(&self, examined: u64) -> Warning {
        let message = format!(
            "the filter may have left out older records whose values it cannot compare; only the newest {examined} were examined"
        );
        Warning::new(Warning::UNFIT_VALUES, self.path.as_str(), message)
    }

    /// The warning for `count` records, one of which is `example`.
    pub fn describe(&self, count: u64, is_exact: bool, example: &impl Source) -> Result<Warning> {
        let stored = unfit::stored(&self.path).filter(|_| self.unfit == Unfit::Any);
        let value = example.field(stored.as_ref().unwrap_or(&self.path))?.into_value();
        let records = match (is_exact, count) {
            (true, 1) => "1 record".to_owned(),
            (true, _) => format!("{count} records"),
            (false, _) => format!("{count} or more records"),
        };
        let message = advice::sentence(self, &records, &value);
        Ok(Warning {
            count,
            is_exact,
            ..Warning::new(Warning::UNFIT_VALUES, self.path.as_str(), message)
        })
    }
}

/// Detects sort fields whose texts are amounts or times, but whose characters sort in another order.
#[derive(Debug, Default)]
pub(crate) struct Notations {
    /// The first notation of each class of values in each sort field.
    first: Vec<SeenNotation>,
    /// The sort fields, by position, and the classes whose values may be sorted wrongly.
    mixed: Vec<(usize, Unfit)>,
    /// For each sort field, whether a record had a value.
    has_value: [bool; SORT_FIELDS_MAX],
}

/// The notation of the first value of one class in a sort field.
#[derive(Debug)]
struct SeenNotation {
    /// The position of the field in the sort.
    sort_field: usize,
    class: Unfit,
    notation: Option<String>,
}

impl Notations {
    /// Looks at the sort fields of one record.
    pub fn add(&mut self, sort: &Sort, source: &impl Source) -> Result<()> {
        for (at, key) in sort.fields().iter().enumerate() {
            let path = key.target.field().filter(|_| sort.time_of(key).is_none());
            let Some(path) = path else { continue };
            let value = source.field(path)?.into_value();
            self.has_value[at] |= !value.is_null();
            let Some((class, own)) = notation(&value) else { continue };
            let first =
                self.first.iter().find(|first| first.sort_field == at && first.class == class);
            let is_mixed = own.is_none() || first.is_some_and(|first| first.notation != own);
            if is_mixed && !self.mixed.contains(&(at, class.clone())) {
                self.mixed.push((at, class));
            } else if first.is_none() {
                self.first.push(SeenNotation { sort_field: at, class, notation: own });
            }
        }
        Ok(())
    }

    /// The probes for the sort fields that can have type mismatches among the matches of `filter`.
    pub fn subjects(&self, sort: &Sort, filter: &Filter) -> Vec<Subject> {
        let mut subjects = Vec::new();
        for (at, key) in sort.fields().iter().enumerate() {
            subjects.extend(sort.time_of(key).map(|time| Subject::of_time(time, filter)));
            subjects.extend(Subject::of_reading(&key.target, filter));
            let absent = key.target.field().filter(|_| sort.time_of(key).is_none());
            subjects.extend(absent.filter(|_| !self.has_value[at]).map(Subject::of_absent));
            let classes = self.mixed.iter().filter(|(mixed, _)| *mixed == at);
            subjects.extend(classes.filter_map(|(_, class)| {
                let subject = Subject::new(key.target.field()?, class.clone(), filter.0.clone());
                Some(Subject { is_descending: key.descending, ..subject })
            }));
        }
        subjects
    }
}

/// The class of an amount or a time, and a name for its notation. Values in one notation are sorted correctly. It
/// is `None` if even those are not, or if other lengths are likely.
fn notation(value: &Value) -> Option<(Unfit, Option<String>)> {
    let text = match value {
        Value::Int(_) | Value::Float(_) => return Some((Unfit::Amounts, Some(String::new()))),
        Value::Timestamp(_) => return Some((Unfit::Times, Some(String::new()))),
        value => value.as_str()?,
    };
    if Decimal::parse(text).is_some() {
        let is_code = text.bytes().all(|byte| byte.is_ascii_digit());
        return Some((Unfit::Amounts, is_code.then(|| text.len().to_string())));
    }
    match time::split_local(text) {
        Some((_, offset)) => {
            let separator = if text.get(10..11) == Some(" ") { ' ' } else { 'T' };
            Some((Unfit::Times, Some(format!("{separator}{offset}"))))
        }
        None => time::has_year_last(text).then_some((Unfit::Times, None)),
    }
}
