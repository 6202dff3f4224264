//! Converts names and descriptions from the notation of Rust to that of another language.

use super::model::BindingLanguage;

/// The maximum length of a comment line, except in Python.
pub const LINE_LENGTH_MAX: usize = 120;

/// Converts a JSON name, for example `seal_interval_ms` to `sealIntervalMs`.
pub fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut converted = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        converted.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        converted.extend(letters);
    }
    converted
}

/// Adapts a description to a language: its word for null, its type for times, and its notation of field names.
pub fn adapt_doc(doc: &str, language: BindingLanguage) -> String {
    let null = match language {
        BindingLanguage::Python => "`None`",
        BindingLanguage::TypeScript | BindingLanguage::Kotlin => "`null`",
        BindingLanguage::Swift => "`nil`",
    };
    let mut doc = doc.replace("; absent ", &format!("; {null} "));
    for word in ["Null", "Absent", "Missing"] {
        doc = doc.replace(&format!(". {word} "), &format!(". {null} "));
    }
    if matches!(language, BindingLanguage::Python | BindingLanguage::TypeScript) {
        doc = doc.replace(", RFC 3339", "");
    }
    if language == BindingLanguage::Python {
        return doc;
    }
    // Every second part is inside backticks.
    let parts = doc.split('`').enumerate();
    let parts =
        parts.map(|(index, part)| if index % 2 == 1 { camel_case(part) } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`")
}

/// Breaks a text into lines that begin with `prefix` and have at most `length_max` bytes.
pub fn wrap_lines(text: &str, prefix: &str, length_max: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= length_max => *line += &format!(" {word}"),
            _ => lines.push(format!("{prefix}{word}")),
        }
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

/// Returns a `/** … */` comment, or nothing for an empty description.
pub fn block_comment(doc: &str, language: BindingLanguage, indent: &str) -> String {
    if doc.is_empty() {
        return String::new();
    }
    let doc = adapt_doc(doc, language);
    let line = format!("{indent}/** {doc} */");
    if line.len() <= LINE_LENGTH_MAX {
        return line + "\n";
    }
    let lines = wrap_lines(&doc, &format!("{indent} * "), LINE_LENGTH_MAX);
    format!("{indent}/**\n{lines}{indent} */\n")
}
