//! Prints the reports as Python dataclasses, in the format of `ruff format`.

use super::model::{BindingLanguage, ReportField, ReportFieldKind, ReportType};
use super::{NOTICE, text};

/// `line-length` in `pyproject.toml`.
const LINE_LENGTH_MAX: usize = 100;

const PREAMBLE: &str = r#""""The reports that the OpenAPI document describes. Import them from `blockdb.results`."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any
"#;

pub fn file(reports: &[ReportType]) -> String {
    let mut file = format!("# {NOTICE}\n{PREAMBLE}");
    for report in reports.iter().filter(|report| report.is_declared) {
        // A hand-written subclass has the public name and the members.
        let suffix = if report.extension_fields.is_empty() { "" } else { "Fields" };
        file += "\n\n@dataclass(frozen=True, slots=True, kw_only=True)\n";
        file += &format!("class {}{suffix}:\n{}\n", report.name, docstring(&report.doc));
        for field in &report.fields {
            file += &format!("    {}\n{}", declaration(field, reports), docstring(&field.doc));
        }
    }
    file
}

fn declaration(field: &ReportField, reports: &[ReportType]) -> String {
    let is_nullable = field.is_nullable_with_default();
    // `Any` includes `None`.
    let none =
        if is_nullable && !matches!(field.kind, ReportFieldKind::Json) { " | None" } else { "" };
    let default = match field.kind {
        _ if !field.has_default => "",
        _ if is_nullable => " = None",
        ReportFieldKind::Boolean => " = False",
        ReportFieldKind::List(_) => " = field(default_factory=list)",
        ReportFieldKind::Map(_) => " = field(default_factory=dict)",
        _ => " = 0",
    };
    format!("{}: {}{none}{default}", field.name, type_name(&field.kind, reports))
}

fn type_name(kind: &ReportFieldKind, reports: &[ReportType]) -> String {
    match kind {
        ReportFieldKind::Boolean => "bool".into(),
        ReportFieldKind::Integer => "int".into(),
        ReportFieldKind::Float => "float".into(),
        ReportFieldKind::Text | ReportFieldKind::Choice(_) => "str".into(),
        ReportFieldKind::Time => "datetime".into(),
        ReportFieldKind::Json => "Any".into(),
        ReportFieldKind::List(item) => format!("list[{}]", type_name(item, reports)),
        ReportFieldKind::Map(value) => format!("dict[str, {}]", type_name(value, reports)),
        ReportFieldKind::Report(index) => reports[*index].name.into(),
        ReportFieldKind::Verbatim(text) => (*text).into(),
    }
}

fn docstring(doc: &str) -> String {
    if doc.is_empty() {
        return String::new();
    }
    let quoted = format!(r#""""{}""""#, text::adapt_doc(doc, BindingLanguage::Python));
    text::wrap_lines(&quoted, "    ", LINE_LENGTH_MAX)
}
