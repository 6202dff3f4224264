//! Prints the reports as Kotlin data classes.

use super::NOTICE;
use super::model::{Field, Kind, Language::Kotlin, Report};
use super::text::{block_comment, camel_case};

const PREAMBLE: &str = "\
package blockdb

import kotlinx.serialization.Serializable
import kotlinx.serialization.json.JsonElement
";

pub fn file(reports: &[Report]) -> String {
    let mut file = format!("// {NOTICE}\n\n{PREAMBLE}");
    for report in reports.iter().filter(|report| report.is_declared) {
        let name = report.name;
        let doc = block_comment(&report.doc, Kotlin, "");
        file += &format!("\n{doc}@Serializable\ndata class {name}(\n");
        for field in &report.fields {
            let modifier = if report.extended.iter().any(|name| *name == field.name) {
                "override "
            } else {
                ""
            };
            file += &block_comment(&field.doc, Kotlin, "    ");
            file += &format!("    {modifier}val {},\n", declaration(field, reports));
        }
        // Members come from a hand-written interface, because callers would have to import an extension.
        file += &match report.extended.is_empty() {
            false => format!(") : {name}Members\n"),
            true => ")\n".to_owned(),
        };
    }
    file
}

fn declaration(field: &Field, reports: &[Report]) -> String {
    let is_nullable = field.is_nullable_with_default();
    let mark = if is_nullable { "?" } else { "" };
    let default = match field.kind {
        _ if !field.has_default => "",
        _ if is_nullable => " = null",
        Kind::Boolean => " = false",
        Kind::Float => " = 0.0",
        Kind::List(_) => " = emptyList()",
        Kind::Map(_) => " = emptyMap()",
        _ => " = 0",
    };
    format!("{}: {}{mark}{default}", camel_case(&field.name), type_name(&field.kind, reports))
}

fn type_name(kind: &Kind, reports: &[Report]) -> String {
    match kind {
        Kind::Boolean => "Boolean".into(),
        Kind::Integer => "Long".into(),
        Kind::Float => "Double".into(),
        Kind::Text | Kind::Choice(_) | Kind::Time => "String".into(),
        Kind::Json => "JsonElement".into(),
        Kind::List(item) => format!("List<{}>", type_name(item, reports)),
        Kind::Map(value) => format!("Map<String, {}>", type_name(value, reports)),
        Kind::Report(index) => reports[*index].name.into(),
        Kind::Verbatim(text) => (*text).into(),
    }
}
