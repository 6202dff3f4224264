//! Functions for texts. Positions count characters, and begin at 1.

use crate::failure::Outcome;
use crate::query::builtin::arrays::TEXTS;
use crate::query::builtin::{Arguments, Builtin, builtin, invalid};
use crate::values::Type::{Boolean, Bytes, Integer, Text};
use crate::values::Value;

pub const ALL: &[Builtin] = &[
    builtin("||", &[Text, Text], Text, |a| text([a.text(0), a.text(1)].concat())),
    builtin("length", &[Text], Integer, |a| count(a.text(0).chars().count())),
    builtin("length", &[Bytes], Integer, |a| count(a.bytes(0).len())),
    builtin("octet_length", &[Text], Integer, |a| count(a.text(0).len())),
    builtin("octet_length", &[Bytes], Integer, |a| count(a.bytes(0).len())),
    builtin("lower", &[Text], Text, |a| text(lowercase(a.text(0)))),
    builtin("upper", &[Text], Text, |a| text(a.text(0).chars().map(upper).collect::<String>())),
    builtin("initcap", &[Text], Text, |a| {
        let mut is_in_word = false;
        let letter = |c: char| match std::mem::replace(
            &mut is_in_word,
            c.is_alphabetic() || c.is_ascii_digit(),
        ) {
            true => lower(c),
            false => upper(c),
        };
        text(a.text(0).chars().map(letter).collect::<String>())
    }),
    builtin("reverse", &[Text], Text, |a| text(a.text(0).chars().rev().collect::<String>())),
    builtin("btrim", &[Text], Text, |a| text(a.text(0).trim_matches(' '))),
    builtin("ltrim", &[Text], Text, |a| text(a.text(0).trim_start_matches(' '))),
    builtin("rtrim", &[Text], Text, |a| text(a.text(0).trim_end_matches(' '))),
    builtin("btrim", &[Text, Text], Text, |a| {
        text(a.text(0).trim_matches(|c| a.text(1).contains(c)))
    }),
    builtin("ltrim", &[Text, Text], Text, |a| {
        text(a.text(0).trim_start_matches(|c| a.text(1).contains(c)))
    }),
    builtin("rtrim", &[Text, Text], Text, |a| {
        text(a.text(0).trim_end_matches(|c| a.text(1).contains(c)))
    }),
    builtin("substr", &[Text, Integer], Text, substring),
    builtin("substr", &[Text, Integer, Integer], Text, substring),
    builtin("substring", &[Text, Integer], Text, substring),
    builtin("substring", &[Text, Integer, Integer], Text, substring),
    builtin("left", &[Text, Integer], Text, |a| match a.integer(1) {
        end @ 0.. => part(a.text(0), 0, end),
        end => part(a.text(0), 0, length(a) + end),
    }),
    builtin("right", &[Text, Integer], Text, |a| match a.integer(1) {
        kept @ 0.. => part(a.text(0), length(a) - kept, i64::MAX),
        dropped => part(a.text(0), -dropped, i64::MAX),
    }),
    builtin("strpos", &[Text, Text], Integer, |a| {
        count(a.text(0).find(a.text(1)).map_or(0, |start| a.text(0)[..start].chars().count() + 1))
    }),
    builtin("starts_with", &[Text, Text], Boolean, |a| {
        Ok(Value::Boolean(a.text(0).starts_with(a.text(1))))
    }),
    builtin("replace", &[Text, Text, Text], Text, |a| match a.text(1) {
        "" => text(a.text(0)),
        old => {
            a.reserve(a.text(0).matches(old).count() as i64, a.text(2).len())?;
            text(a.text(0).replace(old, a.text(2)))
        }
    }),
    builtin("translate", &[Text, Text, Text], Text, |a| {
        let place = |c| a.text(1).chars().position(|old| old == c);
        let new = |c| place(c).map_or(Some(c), |place| a.text(2).chars().nth(place));
        text(a.text(0).chars().filter_map(new).collect::<String>())
    }),
    builtin("split_part", &[Text, Text, Integer], Text, |a| {
        let (parts, number) = (split(a), a.integer(2));
        let place = match number {
            0 => return Err(invalid("the parts of split_part are counted from 1")),
            1.. => number - 1,
            _ => number + parts.len() as i64,
        };
        text(usize::try_from(place).ok().and_then(|place| parts.get(place).copied()).unwrap_or(""))
    }),
    builtin("repeat", &[Text, Integer], Text, |a| {
        a.reserve(a.integer(1), a.text(0).len())?;
        text(a.text(0).repeat(size(a.integer(1))))
    }),
    builtin("lpad", &[Text, Integer], Text, |a| pad(a, true)),
    builtin("lpad", &[Text, Integer, Text], Text, |a| pad(a, true)),
    builtin("rpad", &[Text, Integer], Text, |a| pad(a, false)),
    builtin("rpad", &[Text, Integer, Text], Text, |a| pad(a, false)),
    builtin("quote_ident", &[Text], Text, |a| text(quote_ident(a.text(0)))),
    builtin("ascii", &[Text], Integer, |a| {
        count(a.text(0).chars().next().map_or(0, |c| c as usize))
    }),
    builtin("chr", &[Integer], Text, |a| {
        let found =
            u32::try_from(a.integer(0)).ok().and_then(char::from_u32).filter(|c| *c != '\0');
        text(
            found
                .ok_or_else(|| invalid(format!("no character has the number {}", a.integer(0))))?,
        )
    }),
    builtin("encode", &[Bytes, Text], Text, |a| match a.text(1) {
        "hex" => text(hex::encode(a.bytes(0))),
        other => Err(invalid(format!("the encoding {other:?} is not supported; use 'hex'"))),
    }),
    builtin("string_to_array", &[Text, Text], TEXTS, |a| {
        let parts = split(a).into_iter().filter(|_| !a.text(0).is_empty());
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
    let is_plain = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'))
        && !KEYWORDS.split(' ').any(|word| word == name);
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

fn text(text: impl Into<String>) -> Outcome<Value> {
    Ok(Value::Text(text.into()))
}

fn count(count: usize) -> Outcome<Value> {
    Ok(Value::Integer(count as i64))
}

fn size(count: i64) -> usize {
    usize::try_from(count).unwrap_or(0)
}

fn length(a: &Arguments) -> i64 {
    a.text(0).chars().count() as i64
}

/// As in the C library, one character stays one character. So `ß` has no upper case.
pub fn upper(c: char) -> char {
    let (mut all, after) = (c.to_uppercase(), |distance| char::from_u32(u32::from(c) + distance));
    let found = match c {
        // Greek letters with an iota below them.
        'ᾀ'..='ᾇ' | 'ᾐ'..='ᾗ' | 'ᾠ'..='ᾧ' => after(8),
        'ᾳ' | 'ῃ' | 'ῳ' => after(9),
        _ if all.len() == 1 => all.next(),
        _ => None,
    };
    found.unwrap_or(c)
}

pub fn lower(c: char) -> char {
    c.to_lowercase().next().unwrap_or(c)
}

pub fn lowercase(text: &str) -> String {
    text.chars().map(lower).collect()
}

/// The characters from `start` up to `end`, counted from 0.
fn part(whole: &str, start: i64, end: i64) -> Outcome<Value> {
    text(whole.chars().take(size(end)).skip(size(start)).collect::<String>())
}

fn substring(a: &Arguments) -> Outcome<Value> {
    let start = a.integer(1) - 1;
    match a.has(2).then(|| a.integer(2)) {
        Some(length @ ..0) => {
            Err(invalid(format!("the length {length} of a substring is negative")))
        }
        length => part(a.text(0), start, length.map_or(i64::MAX, |length| start + length)),
    }
}

fn split<'a>(a: &Arguments<'a>) -> Vec<&'a str> {
    if a.text(1).is_empty() { vec![a.text(0)] } else { a.text(0).split(a.text(1)).collect() }
}

fn pad(a: &Arguments, is_left: bool) -> Outcome<Value> {
    let (wanted, fill) = (a.integer(1), if a.has(2) { a.text(2) } else { " " });
    a.reserve(wanted, 1)?;
    let kept = a.text(0).chars().take(size(wanted));
    let fill = fill.chars().cycle().take(size(wanted - length(a)));
    text(if is_left { fill.chain(kept).collect::<String>() } else { kept.chain(fill).collect() })
}
