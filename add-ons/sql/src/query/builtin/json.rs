//! Operators and functions for JSON. An argument of the type `jsonb` can also be a text, as the columns with JSON are.

use crate::failure::{SqlError, SqlResult};
use crate::query::builtin::arrays::TEXT_ARRAY;
use crate::query::builtin::{Builtin, BuiltinArgs, builtin, invalid_parameter_error};
use crate::values::Value;
use crate::values::ValueType::{Array, Boolean, Integer, Json, Text};
use crate::values::jsonb::{JsonNode, raw_elements, raw_fields};

pub const FUNCTIONS: &[Builtin] = &[
    builtin("->", &[Json, Text], Json, |args| {
        member_as_result(args, raw_field(args.text(0), args.text(1))?)
    }),
    builtin("->>", &[Json, Text], Text, |args| {
        member_as_result(args, raw_field(args.text(0), args.text(1))?)
    }),
    builtin("->", &[Json, Integer], Json, get_by_position),
    builtin("->>", &[Json, Integer], Text, get_by_position),
    builtin("#>", &[Json, TEXT_ARRAY], Json, get_by_path),
    builtin("#>>", &[Json, TEXT_ARRAY], Text, get_by_path),
    builtin("@>", &[Json, Json], Boolean, |args| {
        Ok(Value::Boolean(parse_argument(args, 0)?.contains(&parse_argument(args, 1)?)))
    }),
    builtin("<@", &[Json, Json], Boolean, |args| {
        Ok(Value::Boolean(parse_argument(args, 1)?.contains(&parse_argument(args, 0)?)))
    }),
    builtin("?", &[Json, Text], Boolean, |args| {
        Ok(Value::Boolean(parse_argument(args, 0)?.has_key(args.text(1))))
    }),
    builtin("?|", &[Json, TEXT_ARRAY], Boolean, |args| {
        Ok(Value::Boolean(key_presence(args)?.contains(&true)))
    }),
    builtin("?&", &[Json, TEXT_ARRAY], Boolean, |args| {
        Ok(Value::Boolean(!key_presence(args)?.contains(&false)))
    }),
    builtin("jsonb_typeof", &[Json], Text, |args| {
        Ok(Value::Text(parse_argument(args, 0)?.type_name().into()))
    }),
    builtin("jsonb_array_length", &[Json], Integer, |args| {
        Ok(Value::Integer(array_elements(args)?.len() as i64))
    }),
    // These return rows. Their arrays are unnested.
    builtin("jsonb_array_elements", &[Json], Array(&Json), |args| {
        Ok(Value::Array(
            array_elements(args)?.iter().map(|it| Value::Json(it.to_string())).collect(),
        ))
    }),
    builtin("jsonb_array_elements_text", &[Json], TEXT_ARRAY, |args| {
        Ok(Value::Array(array_elements(args)?.into_iter().map(json_to_text_value).collect()))
    }),
    builtin("jsonb_object_keys", &[Json], TEXT_ARRAY, |args| match parse_argument(args, 0)? {
        JsonNode::Object(members) => {
            Ok(Value::Array(members.into_iter().map(|it| Value::Text(it.0)).collect()))
        }
        other => Err(wrong_json_type_error("object", &other)),
    }),
];

fn parse_argument(args: &BuiltinArgs, index: usize) -> SqlResult<JsonNode> {
    JsonNode::parse(args.text(index))
}

fn array_elements(args: &BuiltinArgs) -> SqlResult<Vec<JsonNode>> {
    match parse_argument(args, 0)? {
        JsonNode::Array(items) => Ok(items),
        other => Err(wrong_json_type_error("array", &other)),
    }
}

fn wrong_json_type_error(expected: &str, found: &JsonNode) -> SqlError {
    let found = found.type_name();
    invalid_parameter_error(format!(
        "a JSON {found} is not a JSON {expected}; select the rows with jsonb_typeof(x) = '{expected}'"
    ))
}

fn key_presence(args: &BuiltinArgs) -> SqlResult<Vec<bool>> {
    let (json, names) =
        (parse_argument(args, 0)?, args.array(1).iter().filter(|name| !name.is_null()));
    Ok(names.map(|name| json.has_key(&name.to_text(args.zone))).collect())
}

fn json_to_text_value(json: JsonNode) -> Value {
    match json {
        JsonNode::Null => Value::Null,
        JsonNode::Text(text) => Value::Text(text),
        other => Value::Text(other.to_string()),
    }
}

/// A member in the type of the function's result.
fn member_as_result(args: &BuiltinArgs, member: Option<&str>) -> SqlResult<Value> {
    Ok(match member.map(JsonNode::parse).transpose()? {
        None => Value::Null,
        Some(json) if args.result_type == Json => Value::Json(json.to_string()),
        Some(json) => json_to_text_value(json),
    })
}

fn raw_field<'a>(json: &'a str, name: &str) -> SqlResult<Option<&'a str>> {
    Ok(raw_fields(json)?.and_then(|mut members| members.remove(name)).map(|it| it.get()))
}

/// Positions begin at 0. Negative ones count from the end.
fn raw_element(json: &str, position: i64) -> SqlResult<Option<&str>> {
    let items = raw_elements(json)?.unwrap_or_default();
    let position = if position < 0 { position + items.len() as i64 } else { position };
    Ok(usize::try_from(position).ok().and_then(|position| items.get(position)).map(|it| it.get()))
}

fn get_by_position(args: &BuiltinArgs) -> SqlResult<Value> {
    // In PostgreSQL, a value that is neither an array nor an object is its own only element.
    let is_scalar = !args.text(0).trim_ascii_start().starts_with(['[', '{']);
    match args.integer(1) {
        -1 | 0 if is_scalar => member_as_result(args, Some(args.text(0))),
        position => member_as_result(args, raw_element(args.text(0), position)?),
    }
}

fn get_by_path(args: &BuiltinArgs) -> SqlResult<Value> {
    let mut current = Some(args.text(0));
    for step in args.array(1) {
        let (Some(json), Value::Text(step)) = (current, step) else { return Ok(Value::Null) };
        current = match step.trim_ascii_start().parse() {
            Ok(position) if json.trim_ascii_start().starts_with('[') => {
                raw_element(json, position)?
            }
            _ => raw_field(json, step)?,
        };
    }
    member_as_result(args, current)
}
