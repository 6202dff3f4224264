//! Prints the reports as Swift structs. A report is a JSON response that a binding converts to a type.

use super::GENERATED_FILE_NOTICE;
use super::model::{BindingLanguage, ReportFieldKind, ReportType};
use super::text::{LINE_LENGTH_MAX, adapt_doc, camel_case, wrap_lines};

pub fn render_file(reports: &[ReportType]) -> String {
    let mut file = format!("// {GENERATED_FILE_NOTICE}\n");
    for report in reports.iter().filter(|report| report.has_named_type) {
        file += &format!("\n{}", render_doc_comment(&report.doc, ""));
        file += &format!("public struct {}: Codable, Hashable, Sendable {{\n", report.name);
        for field in &report.fields {
            let name = camel_case(&field.name);
            let kind = type_name(&field.kind, reports);
            // The synthesized decoder has no defaults. It accepts a missing field only for an optional.
            let is_verbatim = matches!(field.kind, ReportFieldKind::VerbatimType(_));
            let optional_suffix =
                if field.is_nullable || (field.has_default && !is_verbatim) { "?" } else { "" };
            file += &render_doc_comment(&field.doc, "    ");
            file += &format!("    public let {name}: {kind}{optional_suffix}\n");
        }
        file += "}\n";
    }
    file
}

fn type_name(kind: &ReportFieldKind, reports: &[ReportType]) -> String {
    match kind {
        ReportFieldKind::Boolean => "Bool".into(),
        ReportFieldKind::Integer => "Int64".into(),
        ReportFieldKind::Float => "Double".into(),
        ReportFieldKind::Text | ReportFieldKind::StringEnum(_) | ReportFieldKind::Time => {
            "String".into()
        }
        ReportFieldKind::Json => "Value".into(),
        ReportFieldKind::List(item) => format!("[{}]", type_name(item, reports)),
        ReportFieldKind::Map(value) => format!("[String: {}]", type_name(value, reports)),
        ReportFieldKind::NestedReport(index) => reports[*index].name.into(),
        ReportFieldKind::VerbatimType(text) => (*text).into(),
    }
}

fn render_doc_comment(doc: &str, indent: &str) -> String {
    wrap_lines(&adapt_doc(doc, BindingLanguage::Swift), &format!("{indent}/// "), LINE_LENGTH_MAX)
}
