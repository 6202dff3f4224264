//! Prints the reports as Python dataclasses, in the format of `ruff format`. A report is a JSON response that
//! a binding converts to a type.

use super::model::{BindingLanguage, ReportField, ReportFieldKind, ReportType};
use super::{GENERATED_FILE_NOTICE, text};

/// `line-length` in `pyproject.toml`.
const LINE_LENGTH_MAX: usize = 100;

const PREAMBLE: &str = r#""""The reports that the OpenAPI document describes. Import them from `blockdb.results`."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any
"#;

pub fn render_file(reports: &[ReportType]) -> String {
    let mut file = format!("# {GENERATED_FILE_NOTICE}\n{PREAMBLE}");
    for report in reports.iter().filter(|report| report.has_named_type) {
        // A hand-written subclass has the public name and the members.
        let suffix =
            if report.fields_read_by_handwritten_members.is_empty() { "" } else { "Fields" };
        file += "\n\n@dataclass(frozen=True, slots=True, kw_only=True)\n";
        file += &format!("class {}{suffix}:\n{}\n", report.name, docstring(&report.doc));
        for field in &report.fields {
            file += &format!("    {}\n{}", declaration(field, reports), docstring(&field.doc));
        }
    }
    file
}

fn declaration(field: &ReportField, reports: &[ReportType]) -> String {
    let is_nullable = field.is_nullable_after_defaults();
    // `Any` includes `None`.
    let none_suffix =
        if is_nullable && !matches!(field.kind, ReportFieldKind::Json) { " | None" } else { "" };
    let default = match field.kind {
        _ if !field.has_default => "",
        _ if is_nullable => " = None",
        ReportFieldKind::Boolean => " = False",
        ReportFieldKind::List(_) => " = field(default_factory=list)",
        ReportFieldKind::Map(_) => " = field(default_factory=dict)",
        _ => " = 0",
    };
    format!("{}: {}{none_suffix}{default}", field.name, type_name(&field.kind, reports))
}

fn type_name(kind: &ReportFieldKind, reports: &[ReportType]) -> String {
    match kind {
        ReportFieldKind::Boolean => "bool".into(),
        ReportFieldKind::Integer => "int".into(),
        ReportFieldKind::Float => "float".into(),
        ReportFieldKind::Text | ReportFieldKind::StringEnum(_) => "str".into(),
        ReportFieldKind::Time => "datetime".into(),
        ReportFieldKind::Json => "Any".into(),
        ReportFieldKind::List(item) => format!("list[{}]", type_name(item, reports)),
        ReportFieldKind::Map(value) => format!("dict[str, {}]", type_name(value, reports)),
        ReportFieldKind::NestedReport(index) => reports[*index].name.into(),
        ReportFieldKind::VerbatimType(text) => (*text).into(),
    }
}

fn docstring(doc: &str) -> String {
    if doc.is_empty() {
        return String::new();
    }
    let quoted = format!(r#""""{}""""#, text::adapt_doc(doc, BindingLanguage::Python));
    text::wrap_lines(&quoted, "    ", LINE_LENGTH_MAX)
}
