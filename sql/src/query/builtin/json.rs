//! Operators and functions for JSON. An argument of the type `jsonb` can also be a text, as the columns with JSON are.

use crate::failure::{Failure, Outcome};
use crate::query::builtin::arrays::TEXTS;
use crate::query::builtin::{Arguments, Builtin, builtin, invalid};
use crate::values::Type::{Array, Boolean, Integer, Json, Text};
use crate::values::Value;
use crate::values::jsonb::{Node, elements, fields};

pub const ALL: &[Builtin] = &[
    builtin("->", &[Json, Text], Json, |a| shown(a, field(a.text(0), a.text(1))?)),
    builtin("->>", &[Json, Text], Text, |a| shown(a, field(a.text(0), a.text(1))?)),
    builtin("->", &[Json, Integer], Json, at_position),
    builtin("->>", &[Json, Integer], Text, at_position),
    builtin("#>", &[Json, TEXTS], Json, at_path),
    builtin("#>>", &[Json, TEXTS], Text, at_path),
    builtin("@>", &[Json, Json], Boolean, |a| {
        Ok(Value::Boolean(node(a, 0)?.contains(&node(a, 1)?)))
    }),
    builtin("<@", &[Json, Json], Boolean, |a| {
        Ok(Value::Boolean(node(a, 1)?.contains(&node(a, 0)?)))
    }),
    builtin("?", &[Json, Text], Boolean, |a| Ok(Value::Boolean(node(a, 0)?.has(a.text(1))))),
    builtin("?|", &[Json, TEXTS], Boolean, |a| Ok(Value::Boolean(has_each(a)?.contains(&true)))),
    builtin("?&", &[Json, TEXTS], Boolean, |a| Ok(Value::Boolean(!has_each(a)?.contains(&false)))),
    builtin("jsonb_typeof", &[Json], Text, |a| Ok(Value::Text(node(a, 0)?.type_name().into()))),
    builtin("jsonb_array_length", &[Json], Integer, |a| Ok(Value::Integer(array(a)?.len() as i64))),
    // These return rows. Their arrays are unnested.
    builtin("jsonb_array_elements", &[Json], Array(&Json), |a| {
        Ok(Value::Array(array(a)?.iter().map(|it| Value::Json(it.to_string())).collect()))
    }),
    builtin("jsonb_array_elements_text", &[Json], TEXTS, |a| {
        Ok(Value::Array(array(a)?.into_iter().map(as_text).collect()))
    }),
    builtin("jsonb_object_keys", &[Json], TEXTS, |a| match node(a, 0)? {
        Node::Object(all) => {
            Ok(Value::Array(all.into_iter().map(|it| Value::Text(it.0)).collect()))
        }
        other => Err(is_no("object", &other)),
    }),
];

fn node(a: &Arguments, place: usize) -> Outcome<Node> {
    Node::parse(a.text(place))
}

fn array(a: &Arguments) -> Outcome<Vec<Node>> {
    match node(a, 0)? {
        Node::Array(all) => Ok(all),
        other => Err(is_no("array", &other)),
    }
}

fn is_no(wanted: &str, found: &Node) -> Failure {
    let found = found.type_name();
    invalid(format!(
        "a JSON {found} is not a JSON {wanted}; select the rows with jsonb_typeof(x) = '{wanted}'"
    ))
}

fn has_each(a: &Arguments) -> Outcome<Vec<bool>> {
    let (json, names) = (node(a, 0)?, a.array(1).iter().filter(|name| !name.is_null()));
    Ok(names.map(|name| json.has(&name.text(a.zone))).collect())
}

fn as_text(json: Node) -> Value {
    match json {
        Node::Null => Value::Null,
        Node::Text(text) => Value::Text(text),
        other => Value::Text(other.to_string()),
    }
}

/// A member in the type of the function's result.
fn shown(a: &Arguments, member: Option<&str>) -> Outcome<Value> {
    Ok(match member.map(Node::parse).transpose()? {
        None => Value::Null,
        Some(json) if a.result == Json => Value::Json(json.to_string()),
        Some(json) => as_text(json),
    })
}

fn field<'a>(json: &'a str, name: &str) -> Outcome<Option<&'a str>> {
    Ok(fields(json)?.and_then(|mut all| all.remove(name)).map(|it| it.get()))
}

/// Positions begin at 0. Negative ones count from the end.
fn element(json: &str, position: i64) -> Outcome<Option<&str>> {
    let all = elements(json)?.unwrap_or_default();
    let position = if position < 0 { position + all.len() as i64 } else { position };
    Ok(usize::try_from(position).ok().and_then(|position| all.get(position)).map(|it| it.get()))
}

fn at_position(a: &Arguments) -> Outcome<Value> {
    // In PostgreSQL, a value that is neither an array nor an object is its own only element.
    let is_single = !a.text(0).trim_ascii_start().starts_with(['[', '{']);
    match a.integer(1) {
        -1 | 0 if is_single => shown(a, Some(a.text(0))),
        position => shown(a, element(a.text(0), position)?),
    }
}

fn at_path(a: &Arguments) -> Outcome<Value> {
    let mut found = Some(a.text(0));
    for step in a.array(1) {
        let (Some(json), Value::Text(step)) = (found, step) else { return Ok(Value::Null) };
        found = match step.trim_ascii_start().parse() {
            Ok(position) if json.trim_ascii_start().starts_with('[') => element(json, position)?,
            _ => field(json, step)?,
        };
    }
    shown(a, found)
}
