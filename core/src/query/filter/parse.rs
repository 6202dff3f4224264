//! Parses a filter from an object. All errors are collected and reported together, each with its
//! position, the operator, the expected and the found value. Only an exceeded limit stops parsing
//! immediately.

use super::element::Element;
use super::{Filter, Matcher, Node, Side, Test, across, fold};
use crate::document::{Object, Value};
use crate::error::{Error, Result, Violation, check_limit};
use crate::limits::{
    DOCUMENT_DEPTH_MAX, FILTER_CONDITIONS_MAX, FILTER_DEPTH_MAX, FILTER_FAULTS_MAX,
    FILTER_NETWORKS_MAX, FILTER_VALUES_MAX, FILTER_WORDS_MAX, SEARCH_BYTES_MAX,
};
use crate::query::words::{Phrase, WORDS};
use crate::query::{FieldPath, Target};
use crate::schema::pattern::Patterns;

const OPERATORS: &str = "one of the operators $eq $ne $gt $gte $lt $lte $in $nin $exists $prefix $contains \
                         $icontains $regex $cidr $words $elemMatch $not";
const COMPARABLE: &str = "a boolean, number, string, binary or timestamp";
/// Operators of MongoDB that BlockDB lacks, with what replaces them.
const OF_MONGODB: &[(&str, &str)] = &[
    ("$all", "use $and with one condition for each value"),
    ("$nor", "use $not around $or"),
    ("$options", "begin the pattern of $regex with its flags, such as (?i)"),
    ("$size", "store the length in a field of its own"),
    ("$text", "use $words"),
];

pub(super) fn parse(object: &Object) -> Result<Node> {
    let mut parser = Parser::default();
    let node = parser.filter(object, "", 1)?;
    if parser.faults.is_empty() { Ok(node) } else { Err(malformed(parser.faults)) }
}

fn malformed(faults: Vec<Violation>) -> Error {
    let listed: Vec<String> = faults.iter().take(3).map(sentence).collect();
    let more = match faults.len() - listed.len() {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    Error::invalid(format!("the filter is malformed: {}{more}", listed.join("; ")))
        .with_errors(faults)
}

/// `size: expected one of the operators …, found "$near"`. A rule that begins with an operator is a
/// sentence: `$in takes an array of values`.
fn sentence(fault: &Violation) -> String {
    let Violation { path, rule, found } = fault;
    let place = if path.is_empty() { String::new() } else { format!("{path}: ") };
    let expected = if rule.starts_with('$') { "" } else { "expected " };
    let advice = OF_MONGODB.iter().find(|(name, _)| found.trim_matches('"') == *name);
    let advice = advice.map(|(_, advice)| format!(" ({advice})")).unwrap_or_default();
    format!("{place}{expected}{rule}, found {found}{advice}")
}

/// Collects the errors, and counts the parts of the filter that have a limit.
#[derive(Default)]
struct Parser {
    faults: Vec<Violation>,
    conditions: usize,
    values: usize,
    words: usize,
    networks: usize,
    patterns: Option<Patterns<'static>>,
}

impl Parser {
    /// Parses a filter object at nesting level `depth`.
    fn filter(&mut self, object: &Object, place: &str, depth: usize) -> Result<Node> {
        check_depth(depth)?;
        self.count_condition()?;
        let mut nodes = Vec::with_capacity(object.len());
        for (name, value) in object.iter() {
            let here = join(place, name);
            nodes.push(match name {
                "$and" => Node::and(self.branches(name, value, &here, depth)?),
                "$or" => Node::or(self.branches(name, value, &here, depth)?),
                "$not" => match value {
                    Value::Object(inner) => self.filter(inner, &here, depth + 1)?.negate(),
                    other => self.fault(&here, "$not takes a filter", found(other)),
                },
                WORDS => self.words(None, value, place)?,
                _ => match Target::parse(name) {
                    Ok(target) => self.field(&target, value, &here, depth)?,
                    Err(error) => {
                        let rule =
                            "a field path, $key or another value of the record, $and, $or or $not";
                        self.fault(place, rule, error.detail().to_owned())
                    }
                },
            });
        }
        Ok(Node::and(nodes))
    }

    /// Parses the filters of `$and` and `$or`.
    fn branches(
        &mut self,
        name: &str,
        value: &Value,
        place: &str,
        depth: usize,
    ) -> Result<Vec<Node>> {
        let rule = format!("{name} takes an array of at least one filter");
        let Some(items) = value.as_array().filter(|items| !items.is_empty()) else {
            let found =
                if value.as_array().is_some() { "an empty array".into() } else { found(value) };
            return Ok(vec![self.fault(place, &rule, found)]);
        };
        let mut nodes = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let here = join(place, &index.to_string());
            nodes.push(match item {
                Value::Object(inner) => self.filter(inner, &here, depth + 1)?,
                other => self.fault(&here, &rule, found(other)),
            });
        }
        Ok(nodes)
    }

    /// Parses the condition of a field: operators, or a value for equality.
    fn field(&mut self, target: &Target, value: &Value, place: &str, depth: usize) -> Result<Node> {
        match value {
            _ if across::marked(value).is_some() => self.condition(target, "$eq", value, place),
            Value::Object(object) if object.iter().any(|(name, _)| name.starts_with('$')) => {
                self.operators(target, object, place, depth)
            }
            _ => self.condition(target, "$eq", value, place),
        }
    }

    fn operators(
        &mut self,
        target: &Target,
        object: &Object,
        place: &str,
        depth: usize,
    ) -> Result<Node> {
        check_depth(depth)?;
        let mut nodes = Vec::with_capacity(object.len());
        for (name, operand) in object.iter() {
            nodes.push(match (name, operand) {
                ("$not", Value::Object(inner))
                    if inner.iter().any(|(name, _)| name.starts_with('$')) =>
                {
                    self.operators(target, inner, &join(place, name), depth + 1)?.negate()
                }
                ("$not", other) => {
                    let rule = "$not of a field takes an object of operators";
                    self.fault(place, rule, found(other))
                }
                ("$elemMatch", operand) => {
                    self.element(target, operand, &join(place, name), depth + 1)?
                }
                (WORDS, operand) => match target.field().filter(|path| path.reading().is_none()) {
                    Some(path) => self.words(Some(path), operand, place)?,
                    None => self.fault(
                        place,
                        "$words takes a field of the document",
                        target.to_string(),
                    ),
                },
                (name, operand) => self.condition(target, name, operand, place)?,
            });
        }
        Ok(Node::and(nodes))
    }

    /// Parses `$elemMatch`. It takes operators for the elements themselves, or a filter for their fields.
    fn element(
        &mut self,
        target: &Target,
        operand: &Value,
        place: &str,
        depth: usize,
    ) -> Result<Node> {
        self.count_condition()?;
        if target.field().is_none() {
            let rule = "$elemMatch takes a field of the document";
            return Ok(self.fault(place, rule, target.as_str().to_owned()));
        }
        let Value::Object(conditions) = operand else {
            return Ok(self.fault(
                place,
                "$elemMatch takes an object of conditions",
                found(operand),
            ));
        };
        let is_operator = |name: &str| {
            name.starts_with('$')
                && !matches!(name, "$and" | "$or" | "$not")
                && FieldPath::parse(name).is_err()
        };
        let is_itself = conditions.iter().any(|(name, _)| is_operator(name) && !is_own(name));
        let node = match is_itself {
            true => self.operators(target, conditions, place, depth)?,
            false => self.filter(conditions, place, depth)?,
        };
        if node.targets_any(&|target: &Target| target.field().is_none()) {
            let found = "a value of the record itself".to_owned();
            return Ok(self.fault(place, "$elemMatch takes fields of the elements", found));
        }
        Ok(Node::Is(target.clone(), Test::Element(Box::new(Element { node, is_itself }))))
    }

    /// Parses `$words`, for the texts at `path` or for all. Each word or phrase becomes a condition.
    fn words(&mut self, path: Option<&FieldPath>, operand: &Value, place: &str) -> Result<Node> {
        self.count_condition()?;
        let search = operand.as_str().unwrap_or_default();
        check_limit("the length of an operand of $words in bytes", search.len(), SEARCH_BYTES_MAX)?;
        let phrases = Phrase::all_in(search);
        if phrases.is_empty() {
            return Ok(self.fault(
                place,
                "$words takes a string with letters or digits",
                found(operand),
            ));
        }
        self.words += phrases.iter().map(Phrase::word_count).sum::<usize>();
        check_limit("the number of words in $words of one filter", self.words, FILTER_WORDS_MAX)?;
        Ok(Node::and(phrases.into_iter().map(|phrase| Node::Words(path.cloned(), phrase))))
    }

    /// Parses one operator with its operand.
    fn condition(
        &mut self,
        target: &Target,
        name: &str,
        operand: &Value,
        place: &str,
    ) -> Result<Node> {
        self.count_condition()?;
        let test = match name {
            "$eq" => return Ok(self.any_of(target, name, std::slice::from_ref(operand), place)),
            "$ne" => {
                let operand = std::slice::from_ref(operand);
                return Ok(self.any_of(target, name, operand, place).negate());
            }
            "$in" => return self.list(target, name, operand, place),
            "$nin" => return Ok(self.list(target, name, operand, place)?.negate()),
            "$gt" => self.side(target, name, Side::Above, operand, place),
            "$gte" => self.side(target, name, Side::AtLeast, operand, place),
            "$lt" => self.side(target, name, Side::Below, operand, place),
            "$lte" => self.side(target, name, Side::AtMost, operand, place),
            "$exists" => match operand {
                Value::Bool(there) => Ok(Test::Exists(*there)),
                other => Err(self.fault(place, "$exists takes true or false", found(other))),
            },
            "$prefix" => match operand {
                Value::String(text) if self.fits(target, name, operand, place) => {
                    Ok(Test::Prefix(text.clone()))
                }
                Value::String(_) => Err(Node::nothing()),
                other => Err(self.fault(place, "$prefix takes a string", found(other))),
            },
            "$contains" | "$icontains" => match operand {
                Value::String(text) if self.fits(target, name, operand, place) => Ok(match name {
                    "$contains" => Test::Contains(text.clone()),
                    _ => Test::ContainsFolded(fold(text)),
                }),
                Value::String(_) => Err(Node::nothing()),
                other => Err(self.fault(place, &format!("{name} takes a string"), found(other))),
            },
            "$regex" | "$cidr" => self.matcher(target, name, operand, place)?.map(Test::Matches),
            name if name.starts_with('$') => Err(self.fault(place, OPERATORS, quoted(name))),
            name => {
                let rule = "only operators, or an object to compare with ({\"$eq\": {…}} if its \
                            names begin with $)";
                Err(self.fault(place, rule, format!("operators and the name {}", quoted(name))))
            }
        };
        Ok(match (test, target) {
            (Err(faulty), _) => faulty,
            (Ok(Test::Exists(true)), own) if own.is_always_there() => Node::all(),
            (Ok(Test::Exists(false)), own) if own.is_always_there() => Node::nothing(),
            (Ok(test), _) => Node::Is(target.clone(), test),
        })
    }

    /// Parses `$regex` and `$cidr`.
    fn matcher(
        &mut self,
        target: &Target,
        name: &str,
        operand: &Value,
        place: &str,
    ) -> Result<Result<Matcher, Node>> {
        let parsed = if name == "$regex" {
            Matcher::pattern(operand, self.patterns.get_or_insert_with(Patterns::of_filter))
        } else {
            self.networks += operand.as_array().map_or(1, <[Value]>::len);
            check_limit("the number of networks of a filter", self.networks, FILTER_NETWORKS_MAX)?;
            Matcher::networks(operand)
        };
        Ok(match parsed {
            Ok(matcher) if self.fits(target, name, &"".into(), place) => Ok(matcher),
            Ok(_) => Err(Node::nothing()),
            Err(rule) => Err(self.fault(place, &rule, found(operand))),
        })
    }

    /// Parses `$in` and `$nin`.
    fn list(&mut self, target: &Target, name: &str, operand: &Value, place: &str) -> Result<Node> {
        let Value::Array(values) = operand else {
            let rule = format!("{name} takes an array of values");
            return Ok(self.fault(place, &rule, found(operand)));
        };
        self.values += values.len();
        check_limit(
            "the number of values in $in and $nin of one filter",
            self.values,
            FILTER_VALUES_MAX,
        )?;
        Ok(self.any_of(target, name, values, place))
    }

    fn any_of(&mut self, target: &Target, name: &str, values: &[Value], place: &str) -> Node {
        // `all` would stop at the first invalid value.
        let faults = values.iter().filter(|value| !self.operand(target, name, value, place));
        match faults.count() {
            0 => Node::any_of(target.clone(), values.iter().flat_map(equal_values).collect()),
            _ => Node::nothing(),
        }
    }

    #[allow(clippy::result_large_err, reason = "a filter is parsed once")]
    fn side(
        &mut self,
        target: &Target,
        name: &str,
        side: Side,
        operand: &Value,
        place: &str,
    ) -> Result<Test, Node> {
        let is_whole = matches!(operand, Value::Null | Value::Array(_) | Value::Object(_));
        if is_whole && across::marked(operand).is_none() {
            return Err(self.fault(place, &format!("{name} takes {COMPARABLE}"), found(operand)));
        }
        match self.operand(target, name, operand, place) {
            true => Ok(Test::Side(side, bound(operand))),
            false => Err(Node::nothing()),
        }
    }

    /// Checks that documents can contain the operand, and that its type fits the target.
    fn operand(&mut self, target: &Target, name: &str, operand: &Value, place: &str) -> bool {
        if let Err(what) = check_value(operand, 1) {
            self.fault(place, &format!("{name} takes a value that a document can hold"), what);
            return false;
        }
        if let Some(text) = across::marked(operand).filter(|_| !is_decimal(operand)) {
            self.fault(place, "$decimal takes decimal text, such as \"12.50\"", found(text));
            return false;
        }
        self.fits(target, name, operand, place)
    }

    /// Checks the type of an operand for metadata such as `$seq`. Another type would never match, which is
    /// certainly a mistake.
    fn fits(&mut self, target: &Target, name: &str, operand: &Value, place: &str) -> bool {
        let expected = match (target, operand) {
            (Target::Key, Value::String(_))
            | (Target::Seq | Target::Revision, Value::Int(_) | Value::Float(_))
            | (Target::Actor | Target::Transaction, Value::String(_) | Value::Null)
            | (Target::Time, Value::Timestamp(_))
            | (Target::Field(_), _) => return true,
            (Target::Key, _) => "strings",
            (Target::Seq | Target::Revision, _) => "numbers",
            (Target::Actor | Target::Transaction, _) => "strings or null",
            (Target::Time, _) => "timestamps, {\"$timestamp\": \"<RFC 3339>\"} in JSON",
        };
        let rule = format!("{name} of {} takes {expected}", target.as_str());
        self.fault(place, &rule, found(operand));
        false
    }

    fn count_condition(&mut self) -> Result<()> {
        self.conditions += 1;
        check_limit("the number of conditions of a filter", self.conditions, FILTER_CONDITIONS_MAX)
    }

    /// Records an error. The returned node is never used.
    fn fault(&mut self, place: &str, rule: &str, found: String) -> Node {
        if self.faults.len() < FILTER_FAULTS_MAX {
            self.faults.push(Violation { path: place.to_owned(), rule: rule.to_owned(), found });
        }
        Node::nothing()
    }
}

/// Whether the name is metadata of the record, such as `$key`. Elements have no metadata.
fn is_own(name: &str) -> bool {
    Target::parse(name).is_ok_and(|target| target.field().is_none())
}

/// Whether a decimal operand is valid, also when it is written without an exponent.
fn is_decimal(operand: &Value) -> bool {
    let plain = across::decimal_of(operand).map(|decimal| across::decimal_operand(&decimal));
    plain.is_some_and(|plain| across::decimal_of(&plain).is_some())
}

/// The operand of a range. A decimal becomes a number if one is equal to it, because an index has numbers in their
/// order.
fn bound(operand: &Value) -> Value {
    match across::decimal_of(operand) {
        Some(decimal) => decimal.exact().unwrap_or_else(|| across::decimal_operand(&decimal)),
        None => operand.clone(),
    }
}

/// The values for which the operand of an equality stands. For a decimal, they are the equal number and all equal
/// texts.
fn equal_values(operand: &Value) -> impl Iterator<Item = Value> {
    let values = match across::decimal_of(operand) {
        Some(decimal) => [decimal.exact(), Some(across::decimal_operand(&decimal))],
        None => [Some(across::as_stored(operand)), None],
    };
    values.into_iter().flatten()
}

fn check_depth(depth: usize) -> Result<()> {
    check_limit("the nesting of a filter", depth, FILTER_DEPTH_MAX)
}

/// Refuses NaN, infinities, and a nesting that would make comparisons recurse without a limit.
fn check_value(value: &Value, depth: usize) -> Result<(), String> {
    match value {
        _ if depth > DOCUMENT_DEPTH_MAX => {
            Err(format!("more than {DOCUMENT_DEPTH_MAX} levels of arrays and objects"))
        }
        Value::Float(float) if !float.is_finite() => Err(float.to_string()),
        Value::Array(items) => items.iter().try_for_each(|item| check_value(item, depth + 1)),
        Value::Object(object) => {
            object.iter().try_for_each(|(_, value)| check_value(value, depth + 1))
        }
        _ => Ok(()),
    }
}

fn join(place: &str, name: &str) -> String {
    if place.is_empty() { name.to_owned() } else { format!("{place}.{name}") }
}

/// A short description of a value.
fn found(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::Float(value) => value.to_string(),
        Value::String(text) => format!("the string {}", quoted(text)),
        Value::Binary(_) => "binary".to_owned(),
        Value::Timestamp(time) => format!("the timestamp {time}"),
        Value::Array(_) => "an array".to_owned(),
        Value::Object(_) => "an object".to_owned(),
    }
}

fn quoted(text: &str) -> String {
    match text.char_indices().nth(40) {
        Some((cut, _)) => format!("{:?}…", &text[..cut]),
        None => format!("{text:?}"),
    }
}

impl TryFrom<&Object> for Filter {
    type Error = Error;

    fn try_from(object: &Object) -> Result<Self> {
        Filter::parse(object)
    }
}
