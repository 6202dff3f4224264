//! Prints the reports as Swift structs.

use super::NOTICE;
use super::model::{Kind, Language, Report};
use super::text::{LINE_LENGTH_MAX, adapted, camel_case, wrapped};

pub fn file(reports: &[Report]) -> String {
    let mut file = format!("// {NOTICE}\n");
    for report in reports.iter().filter(|report| report.is_declared) {
        file += &format!("\n{}", comment(&report.doc, ""));
        file += &format!("public struct {}: Codable, Hashable, Sendable {{\n", report.name);
        for field in &report.fields {
            let name = camel_case(&field.name);
            let kind = type_name(&field.kind, reports);
            // The synthesized decoder has no defaults. It accepts a missing field only for an optional.
            let is_verbatim = matches!(field.kind, Kind::Verbatim(_));
            let mark =
                if field.is_nullable || (field.has_default && !is_verbatim) { "?" } else { "" };
            file += &comment(&field.doc, "    ");
            file += &format!("    public let {name}: {kind}{mark}\n");
        }
        file += "}\n";
    }
    file
}

fn type_name(kind: &Kind, reports: &[Report]) -> String {
    match kind {
        Kind::Boolean => "Bool".into(),
        Kind::Integer => "Int64".into(),
        Kind::Float => "Double".into(),
        Kind::Text | Kind::Choice(_) | Kind::Time => "String".into(),
        Kind::Json => "Value".into(),
        Kind::List(item) => format!("[{}]", type_name(item, reports)),
        Kind::Map(value) => format!("[String: {}]", type_name(value, reports)),
        Kind::Report(index) => reports[*index].name.into(),
        Kind::Verbatim(text) => (*text).into(),
    }
}

fn comment(doc: &str, indent: &str) -> String {
    wrapped(&adapted(doc, Language::Swift), &format!("{indent}/// "), LINE_LENGTH_MAX)
}
