//! Parses a filter from an object. All errors are collected and reported together, each with its
//! position, the operator, the expected and the found value. Only an exceeded limit stops parsing
//! immediately.

use jiff::tz::TimeZone;

use super::bounds::RangeBound;
use super::elem_match::ElemMatch;
use super::{CompareOp, Filter, FilterNode, TextMatcher, ValueTest, coercion, fold_case};
use crate::document::{Object, Value};
use crate::error::{Error, Result, Violation, check_limit};
use crate::limits::{
    DOCUMENT_DEPTH_MAX, FILTER_CONDITIONS_MAX, FILTER_DEPTH_MAX, FILTER_NETWORKS_MAX,
    FILTER_VALUES_MAX, FILTER_VIOLATIONS_MAX, FILTER_WORDS_MAX, WORD_SEARCH_BYTES_MAX,
};
use crate::query::event_time::find_zone;
use crate::query::words::{Phrase, WORDS_OPERATOR};
use crate::query::{FieldPath, Target, ZONE_OPERATOR, split_text_function};
use crate::schema::pattern::PatternCompiler;

const EXPECTED_OPERATORS: &str = "one of the operators $eq $ne $gt $gte $lt $lte $in $nin $exists $prefix $contains \
                         $icontains $regex $cidr $words $elemMatch $not";
const COMPARABLE_TYPES: &str = "a boolean, number, string, binary or timestamp";
/// Operators of MongoDB that BlockDB lacks, with what replaces them.
const MONGODB_OPERATOR_HINTS: &[(&str, &str)] = &[
    ("$all", "use $and with one condition for each value"),
    ("$nor", "use $not around $or"),
    ("$options", "begin the pattern of $regex with its flags, such as (?i)"),
    ("$size", "store the length in a field of its own"),
    ("$text", "use $words"),
];

pub(super) fn parse(object: &Object) -> Result<FilterNode> {
    let mut parser = FilterParser::default();
    let node = parser.parse_filter(object, "", 1)?;
    if parser.violations.is_empty() {
        Ok(node)
    } else {
        Err(malformed_filter_error(parser.violations))
    }
}

fn malformed_filter_error(violations: Vec<Violation>) -> Error {
    let messages: Vec<String> = violations.iter().take(3).map(describe_violation).collect();
    let more = match violations.len() - messages.len() {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    Error::invalid(format!("the filter is malformed: {}{more}", messages.join("; ")))
        .with_errors(violations)
}

/// `size: expected one of the operators …, found "$near"`. A rule that begins with an operator is a
/// sentence: `$in takes an array of values`.
fn describe_violation(violation: &Violation) -> String {
    let Violation { path, rule, found } = violation;
    let location = if path.is_empty() { String::new() } else { format!("{path}: ") };
    let expected = if rule.starts_with('$') { "" } else { "expected " };
    let advice = MONGODB_OPERATOR_HINTS.iter().find(|(name, _)| found.trim_matches('"') == *name);
    let advice = advice.map(|(_, advice)| format!(" ({advice})")).unwrap_or_default();
    format!("{location}{expected}{rule}, found {found}{advice}")
}

/// Collects the errors, and counts the parts of the filter that have a limit.
#[derive(Default)]
struct FilterParser {
    violations: Vec<Violation>,
    condition_count: usize,
    value_count: usize,
    word_count: usize,
    network_count: usize,
    pattern_compiler: Option<PatternCompiler<'static>>,
    zone: Option<TimeZone>,
}

impl FilterParser {
    /// Parses a filter object at nesting level `depth`.
    fn parse_filter(
        &mut self,
        object: &Object,
        location: &str,
        depth: usize,
    ) -> Result<FilterNode> {
        check_depth(depth)?;
        self.count_condition()?;
        let mut nodes = Vec::with_capacity(object.len());
        for (name, value) in object.iter() {
            let child_location = join_location(location, name);
            nodes.push(match name {
                "$and" => {
                    FilterNode::and(self.parse_branches(name, value, &child_location, depth)?)
                }
                "$or" => {
                    FilterNode::or(self.parse_branches(name, value, &child_location, depth)?)
                }
                "$not" => match value {
                    Value::Object(inner) => {
                        self.parse_filter(inner, &child_location, depth + 1)?.negate()
                    }
                    other => self.add_violation(
                        &child_location,
                        "$not takes a filter",
                        describe_value(other),
                    ),
                },
                WORDS_OPERATOR => self.parse_words(None, value, location)?,
                ZONE_OPERATOR => self.parse_zone(value, location),
                _ => match split_text_function(name) {
                    Ok((target, is_text)) => {
                        let node = self.parse_field(&target, value, &child_location, depth)?;
                        if is_text { node.map_tests(&comparing_characters) } else { node }
                    }
                    Err(error) => {
                        let rule =
                            "a field path, $key or another value of the record, $and, $or or $not";
                        self.add_violation(location, rule, error.detail().to_owned())
                    }
                },
            });
        }
        Ok(FilterNode::and(nodes))
    }

    /// Parses `$zone`. It holds for the whole filter, so only `$and` can be around it.
    fn parse_zone(&mut self, name: &Value, location: &str) -> FilterNode {
        let is_at_top = location.replace("$and", "").chars().all(|it| it == '.' || it.is_numeric());
        let rule = match name.as_str().map(find_zone) {
            _ if !is_at_top => "$zone belongs at the top of a filter",
            Some(Ok(zone)) if *self.zone.get_or_insert_with(|| zone.clone()) == zone => {
                return FilterNode::Zone(zone);
            }
            Some(Ok(_)) => "$zone takes one time zone for the whole filter",
            _ => "$zone takes the name of a time zone, such as Europe/Zurich",
        };
        self.add_violation(location, rule, describe_value(name))
    }

    /// Parses the filters of `$and` and `$or`.
    fn parse_branches(
        &mut self,
        operator: &str,
        value: &Value,
        location: &str,
        depth: usize,
    ) -> Result<Vec<FilterNode>> {
        let rule = format!("{operator} takes an array of at least one filter");
        let Some(items) = value.as_array().filter(|items| !items.is_empty()) else {
            let found = if value.as_array().is_some() {
                "an empty array".into()
            } else {
                describe_value(value)
            };
            return Ok(vec![self.add_violation(location, &rule, found)]);
        };
        let mut nodes = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let child_location = join_location(location, &index.to_string());
            nodes.push(match item {
                Value::Object(inner) => self.parse_filter(inner, &child_location, depth + 1)?,
                other => self.add_violation(&child_location, &rule, describe_value(other)),
            });
        }
        Ok(nodes)
    }

    /// Parses the condition of a field: operators, or a value for equality.
    fn parse_field(
        &mut self,
        target: &Target,
        value: &Value,
        location: &str,
        depth: usize,
    ) -> Result<FilterNode> {
        match value {
            _ if coercion::decimal_object_value(value).is_some() => {
                self.parse_condition(target, "$eq", value, location)
            }
            Value::Object(object) if object.iter().any(|(name, _)| name.starts_with('$')) => {
                self.parse_operators(target, object, location, depth)
            }
            _ => self.parse_condition(target, "$eq", value, location),
        }
    }

    fn parse_operators(
        &mut self,
        target: &Target,
        object: &Object,
        location: &str,
        depth: usize,
    ) -> Result<FilterNode> {
        check_depth(depth)?;
        let mut nodes = Vec::with_capacity(object.len());
        for (name, operand) in object.iter() {
            nodes.push(match (name, operand) {
                ("$not", Value::Object(inner))
                    if inner.iter().any(|(name, _)| name.starts_with('$')) =>
                {
                    self.parse_operators(target, inner, &join_location(location, name), depth + 1)?
                        .negate()
                }
                ("$not", other) => {
                    let rule = "$not of a field takes an object of operators";
                    self.add_violation(location, rule, describe_value(other))
                }
                ("$elemMatch", operand) => self.parse_elem_match(
                    target,
                    operand,
                    &join_location(location, name),
                    depth + 1,
                )?,
                (WORDS_OPERATOR, operand) => {
                    // A path such as `$number(…)` or `$time(…)` has a conversion.
                    match target.field().filter(|path| path.conversion().is_none()) {
                        Some(path) => self.parse_words(Some(path), operand, location)?,
                        None => self.add_violation(
                            location,
                            "$words takes a field of the document",
                            target.to_string(),
                        ),
                    }
                }
                (name, operand) => self.parse_condition(target, name, operand, location)?,
            });
        }
        Ok(FilterNode::and(nodes))
    }

    /// Parses `$elemMatch`. It takes operators for the elements themselves, or a filter for their fields.
    fn parse_elem_match(
        &mut self,
        target: &Target,
        operand: &Value,
        location: &str,
        depth: usize,
    ) -> Result<FilterNode> {
        self.count_condition()?;
        if target.field().is_none() {
            let rule = "$elemMatch takes a field of the document";
            return Ok(self.add_violation(location, rule, target.as_str().to_owned()));
        }
        let Value::Object(conditions) = operand else {
            return Ok(self.add_violation(
                location,
                "$elemMatch takes an object of conditions",
                describe_value(operand),
            ));
        };
        let is_operator = |name: &str| {
            name.starts_with('$')
                && !matches!(name, "$and" | "$or" | "$not")
                && !split_text_function(name).is_ok_and(|(target, _)| target.field().is_some())
        };
        let tests_whole_element =
            conditions.iter().any(|(name, _)| is_operator(name) && !is_metadata(name));
        let node = match tests_whole_element {
            true => self.parse_operators(target, conditions, location, depth)?,
            false => self.parse_filter(conditions, location, depth)?,
        };
        if node.any_target(&|target: &Target| target.field().is_none()) {
            let found = "a value of the record itself".to_owned();
            return Ok(self.add_violation(
                location,
                "$elemMatch takes fields of the elements",
                found,
            ));
        }
        Ok(FilterNode::Condition(
            target.clone(),
            ValueTest::ElemMatch(Box::new(ElemMatch { node, tests_whole_element })),
        ))
    }

    /// Parses `$words`, for the texts at `path` or for all. Each word or phrase becomes a condition.
    fn parse_words(
        &mut self,
        path: Option<&FieldPath>,
        operand: &Value,
        location: &str,
    ) -> Result<FilterNode> {
        self.count_condition()?;
        let search = operand.as_str().unwrap_or_default();
        check_limit(
            "the length of an operand of $words in bytes",
            search.len(),
            WORD_SEARCH_BYTES_MAX,
        )?;
        let phrases = Phrase::parse_all(search);
        if phrases.is_empty() {
            return Ok(self.add_violation(
                location,
                "$words takes a string with letters or digits",
                describe_value(operand),
            ));
        }
        self.word_count += phrases.iter().map(Phrase::word_count).sum::<usize>();
        check_limit(
            "the number of words in $words of one filter",
            self.word_count,
            FILTER_WORDS_MAX,
        )?;
        Ok(FilterNode::and(
            phrases.into_iter().map(|phrase| FilterNode::Words(path.cloned(), phrase)),
        ))
    }

    /// Parses one operator with its operand.
    fn parse_condition(
        &mut self,
        target: &Target,
        operator: &str,
        operand: &Value,
        location: &str,
    ) -> Result<FilterNode> {
        self.count_condition()?;
        let test = match operator {
            "$eq" => {
                return Ok(self.parse_equality(
                    target,
                    operator,
                    std::slice::from_ref(operand),
                    location,
                ));
            }
            "$ne" => {
                let operand = std::slice::from_ref(operand);
                return Ok(self.parse_equality(target, operator, operand, location).negate());
            }
            "$in" => return self.parse_in_list(target, operator, operand, location),
            "$nin" => return Ok(self.parse_in_list(target, operator, operand, location)?.negate()),
            "$gt" => {
                self.parse_comparison(target, operator, CompareOp::GreaterThan, operand, location)
            }
            "$gte" => {
                self.parse_comparison(target, operator, CompareOp::AtLeast, operand, location)
            }
            "$lt" => {
                self.parse_comparison(target, operator, CompareOp::LessThan, operand, location)
            }
            "$lte" => self.parse_comparison(target, operator, CompareOp::AtMost, operand, location),
            "$exists" => match operand {
                Value::Bool(must_exist) => Ok(ValueTest::Exists(*must_exist)),
                other => Err(self.add_violation(
                    location,
                    "$exists takes true or false",
                    describe_value(other),
                )),
            },
            "$prefix" => match operand {
                Value::String(text)
                    if self.check_operand_type(target, operator, operand, location) =>
                {
                    Ok(ValueTest::Prefix(text.clone()))
                }
                Value::String(_) => Err(FilterNode::reject_all()),
                other => Err(self.add_violation(
                    location,
                    "$prefix takes a string",
                    describe_value(other),
                )),
            },
            "$contains" | "$icontains" => match operand {
                Value::String(text)
                    if self.check_operand_type(target, operator, operand, location) =>
                {
                    Ok(match operator {
                        "$contains" => ValueTest::Contains(text.clone()),
                        _ => ValueTest::ContainsFolded(fold_case(text)),
                    })
                }
                Value::String(_) => Err(FilterNode::reject_all()),
                other => Err(self.add_violation(
                    location,
                    &format!("{operator} takes a string"),
                    describe_value(other),
                )),
            },
            "$regex" | "$cidr" => self
                .parse_text_matcher(target, operator, operand, location)?
                .map(ValueTest::Matches),
            name if name.starts_with('$') => {
                Err(self.add_violation(location, EXPECTED_OPERATORS, quoted(name)))
            }
            name => {
                let rule = "only operators, or an object to compare with ({\"$eq\": {…}} if its \
                            names begin with $)";
                Err(self.add_violation(
                    location,
                    rule,
                    format!("operators and the name {}", quoted(name)),
                ))
            }
        };
        Ok(match (test, target) {
            (Err(placeholder), _) => placeholder,
            (Ok(ValueTest::Exists(true)), metadata) if metadata.is_present_in_every_record() => {
                FilterNode::accept_all()
            }
            (Ok(ValueTest::Exists(false)), metadata) if metadata.is_present_in_every_record() => {
                FilterNode::reject_all()
            }
            (Ok(test), _) => FilterNode::Condition(target.clone(), test),
        })
    }

    /// Parses `$regex` and `$cidr`.
    fn parse_text_matcher(
        &mut self,
        target: &Target,
        operator: &str,
        operand: &Value,
        location: &str,
    ) -> Result<Result<TextMatcher, FilterNode>> {
        let parsed = if operator == "$regex" {
            TextMatcher::from_regex(
                operand,
                self.pattern_compiler.get_or_insert_with(PatternCompiler::for_filter),
            )
        } else {
            self.network_count += operand.as_array().map_or(1, <[Value]>::len);
            check_limit(
                "the number of networks of a filter",
                self.network_count,
                FILTER_NETWORKS_MAX,
            )?;
            TextMatcher::from_cidr(operand)
        };
        Ok(match parsed {
            Ok(matcher) if self.check_operand_type(target, operator, &"".into(), location) => {
                Ok(matcher)
            }
            Ok(_) => Err(FilterNode::reject_all()),
            Err(rule) => Err(self.add_violation(location, &rule, describe_value(operand))),
        })
    }

    /// Parses `$in` and `$nin`.
    fn parse_in_list(
        &mut self,
        target: &Target,
        operator: &str,
        operand: &Value,
        location: &str,
    ) -> Result<FilterNode> {
        let Value::Array(values) = operand else {
            let rule = format!("{operator} takes an array of values");
            return Ok(self.add_violation(location, &rule, describe_value(operand)));
        };
        self.value_count += values.len();
        check_limit(
            "the number of values in $in and $nin of one filter",
            self.value_count,
            FILTER_VALUES_MAX,
        )?;
        Ok(self.parse_equality(target, operator, values, location))
    }

    fn parse_equality(
        &mut self,
        target: &Target,
        operator: &str,
        values: &[Value],
        location: &str,
    ) -> FilterNode {
        // `all` would stop at the first invalid value.
        let invalid_values =
            values.iter().filter(|value| !self.check_operand(target, operator, value, location));
        match invalid_values.count() {
            0 => FilterNode::any_of(target.clone(), values.iter().flat_map(equal_values).collect()),
            _ => FilterNode::reject_all(),
        }
    }

    #[allow(clippy::result_large_err, reason = "a filter is parsed once")]
    fn parse_comparison(
        &mut self,
        target: &Target,
        operator: &str,
        op: CompareOp,
        operand: &Value,
        location: &str,
    ) -> Result<ValueTest, FilterNode> {
        let is_unordered = matches!(operand, Value::Null | Value::Array(_) | Value::Object(_));
        if is_unordered && coercion::decimal_object_value(operand).is_none() {
            return Err(self.add_violation(
                location,
                &format!("{operator} takes {COMPARABLE_TYPES}"),
                describe_value(operand),
            ));
        }
        match self.check_operand(target, operator, operand, location) {
            true => Ok(ValueTest::Compare(op, range_operand(operand))),
            false => Err(FilterNode::reject_all()),
        }
    }

    /// Checks that documents can contain the operand, and that its type fits the target.
    fn check_operand(
        &mut self,
        target: &Target,
        operator: &str,
        operand: &Value,
        location: &str,
    ) -> bool {
        if let Err(problem) = check_value(operand, 1) {
            self.add_violation(
                location,
                &format!("{operator} takes a value that a document can hold"),
                problem,
            );
            return false;
        }
        if let Some(text) = coercion::decimal_object_value(operand).filter(|_| !is_decimal(operand))
        {
            self.add_violation(
                location,
                "$decimal takes decimal text, such as \"12.50\"",
                describe_value(text),
            );
            return false;
        }
        self.check_operand_type(target, operator, operand, location)
    }

    /// Checks the type of an operand for metadata such as `$seq`. Another type would never match, which is
    /// certainly a mistake.
    fn check_operand_type(
        &mut self,
        target: &Target,
        operator: &str,
        operand: &Value,
        location: &str,
    ) -> bool {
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
        let rule = format!("{operator} of {} takes {expected}", target.as_str());
        self.add_violation(location, &rule, describe_value(operand));
        false
    }

    fn count_condition(&mut self) -> Result<()> {
        self.condition_count += 1;
        check_limit(
            "the number of conditions of a filter",
            self.condition_count,
            FILTER_CONDITIONS_MAX,
        )
    }

    /// Records an error. The returned node is never used.
    fn add_violation(&mut self, location: &str, rule: &str, found: String) -> FilterNode {
        if self.violations.len() < FILTER_VIOLATIONS_MAX {
            self.violations.push(Violation {
                path: location.to_owned(),
                rule: rule.to_owned(),
                found,
            });
        }
        FilterNode::reject_all()
    }
}

/// The test of `$text(…)`, if it differs from that of the field.
fn comparing_characters(target: &Target, test: &ValueTest) -> Option<ValueTest> {
    let (Target::Field(_), ValueTest::Compare(op, operand @ Value::String(_))) = (target, test)
    else {
        return None;
    };
    Some(ValueTest::Bound(Box::new(RangeBound::for_characters(*op, operand.clone()))))
}

/// Whether the name is metadata of the record, such as `$key`. Elements have no metadata.
fn is_metadata(name: &str) -> bool {
    Target::parse(name).is_ok_and(|target| target.field().is_none())
}

/// Whether a decimal operand is valid, also when it is written without an exponent.
fn is_decimal(operand: &Value) -> bool {
    let plain =
        coercion::parse_decimal_operand(operand).map(|decimal| coercion::decimal_operand(&decimal));
    plain.is_some_and(|plain| coercion::parse_decimal_operand(&plain).is_some())
}

/// The operand of a range. A decimal becomes a number if one is equal to it, because an index has numbers in their
/// order.
fn range_operand(operand: &Value) -> Value {
    match coercion::parse_decimal_operand(operand) {
        Some(decimal) => {
            decimal.to_exact_number().unwrap_or_else(|| coercion::decimal_operand(&decimal))
        }
        None => operand.clone(),
    }
}

/// The values for which the operand of an equality stands. For a decimal, they are the equal number and all equal
/// texts.
fn equal_values(operand: &Value) -> impl Iterator<Item = Value> {
    let values = match coercion::parse_decimal_operand(operand) {
        Some(decimal) => [decimal.to_exact_number(), Some(coercion::decimal_operand(&decimal))],
        None => [Some(coercion::to_stored_form(operand)), None],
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

fn join_location(location: &str, name: &str) -> String {
    if location.is_empty() { name.to_owned() } else { format!("{location}.{name}") }
}

/// A short description of a value.
fn describe_value(value: &Value) -> String {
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
        Some((cut_offset, _)) => format!("{:?}…", &text[..cut_offset]),
        None => format!("{text:?}"),
    }
}

impl TryFrom<&Object> for Filter {
    type Error = Error;

    fn try_from(object: &Object) -> Result<Self> {
        Filter::parse(object)
    }
}
