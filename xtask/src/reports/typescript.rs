//! Prints the reports as TypeScript interfaces, in the format of `prettier`. A report is a JSON response that
//! a binding converts to a type.

use std::collections::BTreeSet;

use super::GENERATED_FILE_NOTICE;
use super::model::{BindingLanguage::TypeScript, ReportFieldKind, ReportType};
use super::text::{block_comment, camel_case};

const IMPORTS: &str = "\
import type { Violation } from './errors.js'
import type { Settings } from './info.js'
import type { Timestamp } from './timestamp.js'
";

/// A report that is imported, and therefore not written inline.
const IMPORTED_REPORT: &str = "Violation";

pub fn render_file(reports: &[ReportType]) -> String {
    let mut file = format!("// {GENERATED_FILE_NOTICE}\n\n{IMPORTS}");
    for report in reports.iter().filter(|report| report.has_named_type) {
        file += &format!("\n{}", block_comment(&report.doc, TypeScript, ""));
        file += &format!("export interface {} {}\n", report.name, render_body(report, reports, ""));
    }
    // Types do not exist at run time, so `readInfo` needs the names of the fields that it treats differently.
    file += "\n/** @internal Fields that contain a time. */\n";
    file += &render_field_name_set("TIMES", reports, |kind| matches!(kind, ReportFieldKind::Time));
    file += "\n/** @internal Fields with data of the user or the query planner, whose names are not converted. */\n";
    file + &render_field_name_set("FOREIGN", reports, |kind| matches!(kind, ReportFieldKind::Json))
}

/// Returns the fields of a report in braces. `indent` is the indentation of the line with the opening brace.
fn render_body(report: &ReportType, reports: &[ReportType], indent: &str) -> String {
    let inner_indent = format!("{indent}  ");
    let mut body = "{\n".to_owned();
    for field in &report.fields {
        let name = camel_case(&field.name);
        let field_type = type_name(&field.kind, reports, &inner_indent);
        let optional = if field.is_optional { "?" } else { "" };
        let null = if field.is_nullable { " | null" } else { "" };
        body += &block_comment(&field.doc, TypeScript, &inner_indent);
        body += &format!("{inner_indent}{name}{optional}: {field_type}{null}\n");
    }
    body + indent + "}"
}

fn type_name(kind: &ReportFieldKind, reports: &[ReportType], indent: &str) -> String {
    match kind {
        ReportFieldKind::Boolean => "boolean".into(),
        ReportFieldKind::Integer | ReportFieldKind::Float => "number".into(),
        ReportFieldKind::Text => "string".into(),
        ReportFieldKind::StringEnum(values) => format!("'{}'", values.join("' | '")),
        ReportFieldKind::Time => "Timestamp".into(),
        ReportFieldKind::Json => "object".into(),
        ReportFieldKind::List(item) if matches!(**item, ReportFieldKind::StringEnum(_)) => {
            format!("({})[]", type_name(item, reports, indent))
        }
        ReportFieldKind::List(item) => format!("{}[]", type_name(item, reports, indent)),
        ReportFieldKind::Map(value) => {
            format!("{{ [name: string]: {} }}", type_name(value, reports, indent))
        }
        ReportFieldKind::NestedReport(index) => match &reports[*index] {
            report if report.has_named_type || report.name == IMPORTED_REPORT => report.name.into(),
            report => render_body(report, reports, indent),
        },
        ReportFieldKind::VerbatimType(text) => (*text).into(),
    }
}

/// Declares a set with the JSON names of all fields of one kind.
fn render_field_name_set(
    constant: &str,
    reports: &[ReportType],
    has_kind: fn(&ReportFieldKind) -> bool,
) -> String {
    let fields = reports.iter().flat_map(|report| &report.fields);
    let matching_fields = fields.filter(|field| has_kind(&field.kind));
    let names: BTreeSet<String> =
        matching_fields.map(|field| format!("  '{}',\n", field.name)).collect();
    // Without the comment, `prettier` would join the lines of a short list.
    let names = String::from_iter(names);
    format!("// prettier-ignore\nexport const {constant} = new Set([\n{names}])\n")
}
