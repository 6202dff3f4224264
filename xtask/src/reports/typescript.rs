//! Prints the reports as TypeScript interfaces, in the format of `prettier`.

use std::collections::BTreeSet;

use super::NOTICE;
use super::model::{BindingLanguage::TypeScript, ReportFieldKind, ReportType};
use super::text::{block_comment, camel_case};

const IMPORTS: &str = "\
import type { Violation } from './errors.js'
import type { Settings } from './info.js'
import type { Timestamp } from './timestamp.js'
";

/// A report that is imported, and therefore not written inline.
const IMPORTED: &str = "Violation";

pub fn file(reports: &[ReportType]) -> String {
    let mut file = format!("// {NOTICE}\n\n{IMPORTS}");
    for report in reports.iter().filter(|report| report.is_declared) {
        file += &format!("\n{}", block_comment(&report.doc, TypeScript, ""));
        file += &format!("export interface {} {}\n", report.name, render_body(report, reports, ""));
    }
    // Types do not exist at run time, so `readInfo` needs the names of the fields that it treats differently.
    file += "\n/** @internal Fields that contain a time. */\n";
    file += &field_names("TIMES", reports, |kind| matches!(kind, ReportFieldKind::Time));
    file += "\n/** @internal Fields with data of the user or the query planner, whose names are not converted. */\n";
    file + &field_names("FOREIGN", reports, |kind| matches!(kind, ReportFieldKind::Json))
}

/// Returns the fields of a report in braces. `indent` is the indentation of the line with the opening brace.
fn render_body(report: &ReportType, reports: &[ReportType], indent: &str) -> String {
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

fn type_name(kind: &ReportFieldKind, reports: &[ReportType], indent: &str) -> String {
    match kind {
        ReportFieldKind::Boolean => "boolean".into(),
        ReportFieldKind::Integer | ReportFieldKind::Float => "number".into(),
        ReportFieldKind::Text => "string".into(),
        ReportFieldKind::Choice(values) => format!("'{}'", values.join("' | '")),
        ReportFieldKind::Time => "Timestamp".into(),
        ReportFieldKind::Json => "object".into(),
        ReportFieldKind::List(item) if matches!(**item, ReportFieldKind::Choice(_)) => {
            format!("({})[]", type_name(item, reports, indent))
        }
        ReportFieldKind::List(item) => format!("{}[]", type_name(item, reports, indent)),
        ReportFieldKind::Map(value) => {
            format!("{{ [name: string]: {} }}", type_name(value, reports, indent))
        }
        ReportFieldKind::Report(index) => match &reports[*index] {
            report if report.is_declared || report.name == IMPORTED => report.name.into(),
            report => render_body(report, reports, indent),
        },
        ReportFieldKind::Verbatim(text) => (*text).into(),
    }
}

/// Declares a set with the JSON names of all fields of one kind.
fn field_names(
    constant: &str,
    reports: &[ReportType],
    has_kind: fn(&ReportFieldKind) -> bool,
) -> String {
    let fields = reports.iter().flat_map(|report| &report.fields);
    let names = fields.filter(|field| has_kind(&field.kind));
    let names: BTreeSet<String> = names.map(|field| format!("  '{}',\n", field.name)).collect();
    // Without the comment, `prettier` would join the lines of a short list.
    let names = String::from_iter(names);
    format!("// prettier-ignore\nexport const {constant} = new Set([\n{names}])\n")
}
