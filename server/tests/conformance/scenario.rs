//! Parses scenario files, and writes them with new results.

use blockdb::{Document, Object};

/// A parsed scenario file.
pub struct Scenario {
    /// The file name without its extension.
    pub name: String,
    /// Whether the scenario runs only on an embedded database.
    pub is_embedded_only: bool,
    /// Text and commands, in the order of the file.
    pub parts: Vec<ScenarioPart>,
}

/// A part of a scenario.
pub enum ScenarioPart {
    /// An empty line or a comment, unchanged.
    Text(String),
    /// A command with its expected output.
    Command(ScenarioCommand),
}

pub struct ScenarioCommand {
    /// The line number, starting at 1.
    pub line_number: usize,
    /// The whole line.
    pub text: String,
    /// The variable that stores the result.
    pub variable: Option<String>,
    /// The object that the operation is called on.
    pub target: String,
    pub operation: String,
    pub arguments: Object,
    /// The fields to print; empty for all.
    pub fields: Vec<String>,
    /// The expected output lines.
    pub expected: Vec<String>,
}

impl Scenario {
    /// Parses a scenario. The error names the first invalid line.
    pub fn parse(name: &str, text: &str) -> Result<Scenario, String> {
        let mut parts: Vec<ScenarioPart> = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let is_output_line = line.starts_with("> ") || line.starts_with("! ");
            match (line, parts.last_mut()) {
                ("", _) => parts.push(ScenarioPart::Text(String::new())),
                (comment, _) if comment.starts_with('#') => {
                    parts.push(ScenarioPart::Text(comment.to_owned()))
                }
                (output_line, Some(ScenarioPart::Command(command))) if is_output_line => {
                    command.expected.push(output_line.to_owned());
                }
                _ => {
                    let command = ScenarioCommand::parse(index + 1, line);
                    let parse_error =
                        || format!("{name}, line {}: cannot be read: {line}", index + 1);
                    parts.push(ScenarioPart::Command(command.ok_or_else(parse_error)?));
                }
            }
        }
        let is_embedded_only = parts
            .iter()
            .any(|part| matches!(part, ScenarioPart::Text(text) if text == "# only embedded"));
        Ok(Scenario { name: name.to_owned(), is_embedded_only, parts })
    }

    pub fn commands(&self) -> impl Iterator<Item = &ScenarioCommand> {
        self.parts.iter().filter_map(|part| match part {
            ScenarioPart::Command(command) => Some(command),
            ScenarioPart::Text(_) => None,
        })
    }

    /// Returns the text of the file with `outputs` in place of the expected output. `outputs` has one list of lines per
    /// command.
    pub fn render_with_outputs(&self, outputs: Vec<Vec<String>>) -> String {
        let mut outputs = outputs.into_iter();
        let mut lines = Vec::new();
        for part in &self.parts {
            match part {
                ScenarioPart::Text(text) => lines.push(text.clone()),
                ScenarioPart::Command(command) => {
                    lines.push(command.text.clone());
                    lines.extend(outputs.next().into_iter().flatten());
                }
            }
        }
        lines.join("\n") + "\n"
    }
}

impl ScenarioCommand {
    /// `[VARIABLE =] TARGET.OPERATION [ARGUMENTS] [| FIELD,…]`
    fn parse(line_number: usize, text: &str) -> Option<ScenarioCommand> {
        let is_word = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let (variable, call) = match text.split_once(" = ") {
            Some((word, call)) if is_word(word) => (Some(word.to_owned()), call),
            _ => (None, text),
        };
        let is_field = |c: char| c.is_ascii_alphanumeric() || "._,#".contains(c);
        let (call, fields) = match call.rsplit_once(" | ") {
            Some((call, fields)) if fields.chars().all(is_field) => (call, fields),
            _ => (call, ""),
        };
        let (target_and_operation, arguments) = call.split_once(' ').unwrap_or((call, "{}"));
        let (target, operation) = target_and_operation.rsplit_once('.')?;
        let fields = fields.split(',').filter(|field| !field.is_empty());
        Some(ScenarioCommand {
            line_number,
            text: text.to_owned(),
            variable,
            target: target.to_owned(),
            operation: operation.to_owned(),
            arguments: Document::from_json(arguments).ok()?.to_object(),
            fields: fields.map(str::to_owned).collect(),
            expected: Vec::new(),
        })
    }
}
