//! Prints the reports as TypeScript interfaces, in the format of `prettier`.

use std::collections::BTreeSet;

use super::NOTICE;
use super::model::{Kind, Language::TypeScript, Report};
use super::text::{block_comment, camel_case};

const IMPORTS: &str = "\
import type { Violation } from './errors.js'
import type { Settings } from './info.js'
import type { Timestamp } from './timestamp.js'
";

/// A report that is imported, and therefore not written inline.
const IMPORTED: &str = "Violation";

pub fn file(reports: &[Report]) -> String {
    let mut file = format!("// {NOTICE}\n\n{IMPORTS}");
    for report in reports.iter().filter(|report| report.is_declared) {
        file += &format!("\n{}", block_comment(&report.doc, TypeScript, ""));
        file += &format!("export interface {} {}\n", report.name, body(report, reports, ""));
    }
    // Types do not exist at run time, so `readInfo` needs the names of the fields that it treats differently.
    file += "\n/** @internal Fields that contain a time. */\n";
    file += &field_names("TIMES", reports, |kind| matches!(kind, Kind::Time));
    file += "\n/** @internal Fields with data of the user or the query planner, whose names are not converted. */\n";
    file + &field_names("FOREIGN", reports, |kind| matches!(kind, Kind::Json))
}

/// Returns the fields of a report in braces. `indent` is the indentation of the line with the opening brace.
fn body(report: &Report, reports: &[Report], indent: &str) -> String {
    let inner = format!("{indent}  ");
    let mut body = "{\n".to_owned();
    for field in &report.fields {
        let name = camel_case(&field.name);
        let kind = type_name(&field.kind, reports, &inner);
        let optional = if field.is_optional { "?" } else { "" };
        let null = if field.is_nullable { " | null" } else { "" };
        body += &block_comment(&field.doc, TypeScript, &inner);
        body += &format!("{inner}{name}{optional}: {kind}{null}\n");
    }
    body + indent + "}"
}

fn type_name(kind: &Kind, reports: &[Report], indent: &str) -> String {
    match kind {
        Kind::Boolean => "boolean".into(),
        Kind::Integer | Kind::Float => "number".into(),
        Kind::Text => "string".into(),
        Kind::Choice(values) => format!("'{}'", values.join("' | '")),
        Kind::Time => "Timestamp".into(),
        Kind::Json => "object".into(),
        Kind::List(item) if matches!(**item, Kind::Choice(_)) => {
            format!("({})[]", type_name(item, reports, indent))
        }
        Kind::List(item) => format!("{}[]", type_name(item, reports, indent)),
        Kind::Map(value) => format!("{{ [name: string]: {} }}", type_name(value, reports, indent)),
        Kind::Report(index) => match &reports[*index] {
            report if report.is_declared || report.name == IMPORTED => report.name.into(),
            report => body(report, reports, indent),
        },
        Kind::Verbatim(text) => (*text).into(),
    }
}

/// Declares a set with the JSON names of all fields of one kind.
fn field_names(constant: &str, reports: &[Report], is_wanted: fn(&Kind) -> bool) -> String {
    let fields = reports.iter().flat_map(|report| &report.fields);
    let names = fields.filter(|field| is_wanted(&field.kind));
    let names: BTreeSet<String> = names.map(|field| format!("  '{}',\n", field.name)).collect();
    // Without the comment, `prettier` would join the lines of a short list.
    let names = String::from_iter(names);
    format!("// prettier-ignore\nexport const {constant} = new Set([\n{names}])\n")
}
