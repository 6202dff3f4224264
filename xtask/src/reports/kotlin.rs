//! Prints the reports as Kotlin data classes. A report is a JSON response that a binding converts to a type.

use super::GENERATED_FILE_NOTICE;
use super::model::{BindingLanguage::Kotlin, ReportField, ReportFieldKind, ReportType};
use super::text::{block_comment, camel_case};

const PREAMBLE: &str = "\
package blockdb

import kotlinx.serialization.Serializable
import kotlinx.serialization.json.JsonElement
";

pub fn render_file(reports: &[ReportType]) -> String {
    let mut file = format!("// {GENERATED_FILE_NOTICE}\n\n{PREAMBLE}");
    for report in reports.iter().filter(|report| report.has_named_type) {
        let name = report.name;
        let doc = block_comment(&report.doc, Kotlin, "");
        file += &format!("\n{doc}@Serializable\ndata class {name}(\n");
        for field in &report.fields {
            let modifier =
                if report.fields_read_by_handwritten_members.iter().any(|name| *name == field.name)
                {
                    "override "
                } else {
                    ""
                };
            file += &block_comment(&field.doc, Kotlin, "    ");
            file += &format!("    {modifier}val {},\n", property_declaration(field, reports));
        }
        // Members come from a hand-written interface, because callers would have to import an extension.
        file += &match report.fields_read_by_handwritten_members.is_empty() {
            false => format!(") : {name}Members\n"),
            true => ")\n".to_owned(),
        };
    }
    file
}

fn property_declaration(field: &ReportField, reports: &[ReportType]) -> String {
    let is_nullable = field.is_nullable_after_defaults();
    let nullable_suffix = if is_nullable { "?" } else { "" };
    let default = match field.kind {
        _ if !field.has_default => "",
        _ if is_nullable => " = null",
        ReportFieldKind::Boolean => " = false",
        ReportFieldKind::Float => " = 0.0",
        ReportFieldKind::List(_) => " = emptyList()",
        ReportFieldKind::Map(_) => " = emptyMap()",
        _ => " = 0",
    };
    format!(
        "{}: {}{nullable_suffix}{default}",
        camel_case(&field.name),
        type_name(&field.kind, reports)
    )
}

fn type_name(kind: &ReportFieldKind, reports: &[ReportType]) -> String {
    match kind {
        ReportFieldKind::Boolean => "Boolean".into(),
        ReportFieldKind::Integer => "Long".into(),
        ReportFieldKind::Float => "Double".into(),
        ReportFieldKind::Text | ReportFieldKind::StringEnum(_) | ReportFieldKind::Time => {
            "String".into()
        }
        ReportFieldKind::Json => "JsonElement".into(),
        ReportFieldKind::List(item) => format!("List<{}>", type_name(item, reports)),
        ReportFieldKind::Map(value) => format!("Map<String, {}>", type_name(value, reports)),
        ReportFieldKind::NestedReport(index) => reports[*index].name.into(),
        ReportFieldKind::VerbatimType(text) => (*text).into(),
    }
}
