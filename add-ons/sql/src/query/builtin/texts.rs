//! Functions for texts. Positions count characters, and begin at 1.

use crate::failure::SqlResult;
use crate::query::builtin::arrays::TEXT_ARRAY;
use crate::query::builtin::{Builtin, BuiltinArgs, builtin, invalid_parameter_error};
use crate::values::Value;
use crate::values::ValueType::{Boolean, Bytes, Integer, Text};

pub const FUNCTIONS: &[Builtin] = &[
    builtin("||", &[Text, Text], Text, |args| text_value([args.text(0), args.text(1)].concat())),
    builtin("length", &[Text], Integer, |args| integer_value(args.text(0).chars().count())),
    builtin("length", &[Bytes], Integer, |args| integer_value(args.bytes(0).len())),
    builtin("octet_length", &[Text], Integer, |args| integer_value(args.text(0).len())),
    builtin("octet_length", &[Bytes], Integer, |args| integer_value(args.bytes(0).len())),
    builtin("lower", &[Text], Text, |args| text_value(lowercase(args.text(0)))),
    builtin("upper", &[Text], Text, |args| {
        text_value(args.text(0).chars().map(to_upper_char).collect::<String>())
    }),
    builtin("initcap", &[Text], Text, |args| {
        let mut is_in_word = false;
        let convert_case = |c: char| match std::mem::replace(
            &mut is_in_word,
            c.is_alphabetic() || c.is_ascii_digit(),
        ) {
            true => to_lower_char(c),
            false => to_upper_char(c),
        };
        text_value(args.text(0).chars().map(convert_case).collect::<String>())
    }),
    builtin("reverse", &[Text], Text, |args| {
        text_value(args.text(0).chars().rev().collect::<String>())
    }),
    builtin("btrim", &[Text], Text, |args| text_value(args.text(0).trim_matches(' '))),
    builtin("ltrim", &[Text], Text, |args| text_value(args.text(0).trim_start_matches(' '))),
    builtin("rtrim", &[Text], Text, |args| text_value(args.text(0).trim_end_matches(' '))),
    builtin("btrim", &[Text, Text], Text, |args| {
        text_value(args.text(0).trim_matches(|c| args.text(1).contains(c)))
    }),
    builtin("ltrim", &[Text, Text], Text, |args| {
        text_value(args.text(0).trim_start_matches(|c| args.text(1).contains(c)))
    }),
    builtin("rtrim", &[Text, Text], Text, |args| {
        text_value(args.text(0).trim_end_matches(|c| args.text(1).contains(c)))
    }),
    builtin("substr", &[Text, Integer], Text, substring),
    builtin("substr", &[Text, Integer, Integer], Text, substring),
    builtin("substring", &[Text, Integer], Text, substring),
    builtin("substring", &[Text, Integer, Integer], Text, substring),
    builtin("left", &[Text, Integer], Text, |args| match args.integer(1) {
        end @ 0.. => slice_chars(args.text(0), 0, end),
        end => slice_chars(args.text(0), 0, first_argument_char_count(args) + end),
    }),
    builtin("right", &[Text, Integer], Text, |args| match args.integer(1) {
        keep_count @ 0.. => {
            slice_chars(args.text(0), first_argument_char_count(args) - keep_count, i64::MAX)
        }
        negative_count => slice_chars(args.text(0), -negative_count, i64::MAX),
    }),
    builtin("strpos", &[Text, Text], Integer, |args| {
        integer_value(
            args.text(0)
                .find(args.text(1))
                .map_or(0, |start| args.text(0)[..start].chars().count() + 1),
        )
    }),
    builtin("starts_with", &[Text, Text], Boolean, |args| {
        Ok(Value::Boolean(args.text(0).starts_with(args.text(1))))
    }),
    builtin("replace", &[Text, Text, Text], Text, |args| match args.text(1) {
        "" => text_value(args.text(0)),
        old => {
            args.reserve_memory(args.text(0).matches(old).count() as i64, args.text(2).len())?;
            text_value(args.text(0).replace(old, args.text(2)))
        }
    }),
    builtin("translate", &[Text, Text, Text], Text, |args| {
        let index_of = |c| args.text(1).chars().position(|old| old == c);
        let translate_char =
            |c| index_of(c).map_or(Some(c), |index_of| args.text(2).chars().nth(index_of));
        text_value(args.text(0).chars().filter_map(translate_char).collect::<String>())
    }),
    builtin("split_part", &[Text, Text, Integer], Text, |args| {
        let (parts, part_number) = (split_at_delimiter(args), args.integer(2));
        let part_index = match part_number {
            0 => return Err(invalid_parameter_error("the parts of split_part are counted from 1")),
            1.. => part_number - 1,
            _ => part_number + parts.len() as i64,
        };
        text_value(
            usize::try_from(part_index)
                .ok()
                .and_then(|part_index| parts.get(part_index).copied())
                .unwrap_or(""),
        )
    }),
    builtin("repeat", &[Text, Integer], Text, |args| {
        args.reserve_memory(args.integer(1), args.text(0).len())?;
        text_value(args.text(0).repeat(clamp_to_usize(args.integer(1))))
    }),
    builtin("lpad", &[Text, Integer], Text, |args| pad(args, true)),
    builtin("lpad", &[Text, Integer, Text], Text, |args| pad(args, true)),
    builtin("rpad", &[Text, Integer], Text, |args| pad(args, false)),
    builtin("rpad", &[Text, Integer, Text], Text, |args| pad(args, false)),
    builtin("quote_ident", &[Text], Text, |args| text_value(quote_ident(args.text(0)))),
    builtin("ascii", &[Text], Integer, |args| {
        integer_value(args.text(0).chars().next().map_or(0, |c| c as usize))
    }),
    builtin("chr", &[Integer], Text, |args| {
        let found =
            u32::try_from(args.integer(0)).ok().and_then(char::from_u32).filter(|c| *c != '\0');
        text_value(found.ok_or_else(|| {
            invalid_parameter_error(format!("no character has the number {}", args.integer(0)))
        })?)
    }),
    builtin("encode", &[Bytes, Text], Text, |args| match args.text(1) {
        "hex" => text_value(hex::encode(args.bytes(0))),
        other => Err(invalid_parameter_error(format!(
            "the encoding {other:?} is not supported; use 'hex'"
        ))),
    }),
    builtin("string_to_array", &[Text, Text], TEXT_ARRAY, |args| {
        let parts = split_at_delimiter(args).into_iter().filter(|_| !args.text(0).is_empty());
        Ok(Value::Array(parts.map(|part| Value::Text(part.into())).collect()))
    }),
];

/// The words that `pg_get_keywords()` of PostgreSQL 15 lists as reserved in some way.
const KEYWORDS: &str = "\
    all analyse analyze and any array as asc asymmetric authorization between bigint binary bit boolean both case \
    cast char character check coalesce collate collation column concurrently constraint create cross \
    current_catalog current_date current_role current_schema current_time current_timestamp current_user dec \
    decimal default deferrable desc distinct do else end except exists extract false fetch float for foreign \
    freeze from full grant greatest group grouping having ilike in initially inner inout int integer intersect \
    interval into is isnull join lateral leading least left like limit localtime localtimestamp national natural \
    nchar none normalize not notnull null nullif numeric offset on only or order out outer overlaps overlay \
    placing position precision primary real references returning right row select session_user setof similar \
    smallint some substring symmetric table tablesample then time timestamp to trailing treat trim true union \
    unique user using values varchar variadic verbose when where window with xmlattributes xmlconcat xmlelement \
    xmlexists xmlforest xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable";

/// The name in double quotes, if a statement needs them.
pub fn quote_ident(name: &str) -> String {
    let can_stay_unquoted = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'))
        && !KEYWORDS.split(' ').any(|word| word == name);
    if can_stay_unquoted { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

fn text_value(text: impl Into<String>) -> SqlResult<Value> {
    Ok(Value::Text(text.into()))
}

fn integer_value(number: usize) -> SqlResult<Value> {
    Ok(Value::Integer(number as i64))
}

fn clamp_to_usize(count: i64) -> usize {
    usize::try_from(count).unwrap_or(0)
}

fn first_argument_char_count(args: &BuiltinArgs) -> i64 {
    args.text(0).chars().count() as i64
}

/// As in the C library, one character stays one character. So `ß` has no upper case.
pub fn to_upper_char(c: char) -> char {
    let (mut uppercase_chars, char_at_distance) =
        (c.to_uppercase(), |distance| char::from_u32(u32::from(c) + distance));
    let found = match c {
        // Greek letters with an iota below them.
        'ᾀ'..='ᾇ' | 'ᾐ'..='ᾗ' | 'ᾠ'..='ᾧ' => char_at_distance(8),
        'ᾳ' | 'ῃ' | 'ῳ' => char_at_distance(9),
        _ if uppercase_chars.len() == 1 => uppercase_chars.next(),
        _ => None,
    };
    found.unwrap_or(c)
}

pub fn to_lower_char(c: char) -> char {
    c.to_lowercase().next().unwrap_or(c)
}

pub fn lowercase(text: &str) -> String {
    text.chars().map(to_lower_char).collect()
}

/// The characters from `start` up to `end`, counted from 0.
fn slice_chars(input: &str, start: i64, end: i64) -> SqlResult<Value> {
    text_value(
        input.chars().take(clamp_to_usize(end)).skip(clamp_to_usize(start)).collect::<String>(),
    )
}

fn substring(args: &BuiltinArgs) -> SqlResult<Value> {
    let start = args.integer(1) - 1;
    match args.has_argument(2).then(|| args.integer(2)) {
        Some(length @ ..0) => {
            Err(invalid_parameter_error(format!("the length {length} of a substring is negative")))
        }
        length => {
            slice_chars(args.text(0), start, length.map_or(i64::MAX, |length| start + length))
        }
    }
}

fn split_at_delimiter<'a>(args: &BuiltinArgs<'a>) -> Vec<&'a str> {
    if args.text(1).is_empty() {
        vec![args.text(0)]
    } else {
        args.text(0).split(args.text(1)).collect()
    }
}

fn pad(args: &BuiltinArgs, is_left: bool) -> SqlResult<Value> {
    let (target_len, fill) =
        (args.integer(1), if args.has_argument(2) { args.text(2) } else { " " });
    args.reserve_memory(target_len, 1)?;
    let truncated = args.text(0).chars().take(clamp_to_usize(target_len));
    let fill =
        fill.chars().cycle().take(clamp_to_usize(target_len - first_argument_char_count(args)));
    text_value(if is_left {
        fill.chain(truncated).collect::<String>()
    } else {
        truncated.chain(fill).collect()
    })
}
