//! Options and calls in messages, written as the caller has to write them: `--as-is`, `as_is=True` or `asIs: true`.
//!
//! Messages are made deep inside the readers, and contain the user's data, so finished ones cannot be rewritten safely.
//! Instead each thread knows its [`Caller`], and the constants of this module use it when they are formatted.

use std::cell::Cell;
use std::fmt::{self, Display};

use blockdb::unstable::text::shell_quote;
use serde_json::Value;

thread_local! {
    /// The command also uses parts of this crate outside of an import or an export.
    static CURRENT_CALLER: Cell<Caller> = const { Cell::new(Caller::Command) };
}

/// The interface whose options and calls the advice in messages names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Caller {
    /// This crate: `as_is: true`.
    #[default]
    Rust,
    /// The command `blockdb`: `--as-is`.
    Command,
    /// The Python package: `as_is=True`.
    Python,
    /// The npm package: `asIs: true`.
    Node,
}

impl Caller {
    /// The caller of the current thread.
    pub(crate) fn current() -> Caller {
        CURRENT_CALLER.get()
    }

    /// Runs `action` with this caller for the current thread.
    pub(crate) fn run_as_caller<T>(self, action: impl FnOnce() -> T) -> T {
        struct Restore(Caller);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT_CALLER.set(self.0);
            }
        }
        let _restore = Restore(CURRENT_CALLER.replace(self));
        action()
    }
}

/// An option of an import or an export. Formatting it gives its name, or for a switch the text that turns it on.
#[derive(Clone, Copy, Debug)]
pub struct OptionName(&'static str, ValueKind);

/// The value that an option takes.
#[derive(Clone, Copy, Debug)]
enum ValueKind {
    Switch,
    Number,
    Text,
    /// A variant of the Rust enum with this name.
    Choice(&'static str),
    /// Like `Choice`, in an `Option`.
    OptionalChoice(&'static str),
    /// No message shows a value.
    Other,
}

pub const ADD_FIELDS_OPTION: OptionName = OptionName("add_fields", ValueKind::Other);
pub const AS_IS_OPTION: OptionName = OptionName("as_is", ValueKind::Switch);
pub const BATCH: OptionName = OptionName("batch", ValueKind::Other);
pub const COLUMNS_OPTION: OptionName = OptionName("columns", ValueKind::Other);
pub const DECIMAL: OptionName = OptionName("decimal", ValueKind::OptionalChoice("Decimal"));
pub const ENCODING: OptionName = OptionName("encoding", ValueKind::Other);
pub const EXPAND_DOTS_OPTION: OptionName = OptionName("expand_dots", ValueKind::Switch);
pub const INPUT_FORMAT: OptionName = OptionName("format", ValueKind::OptionalChoice("InputFormat"));
pub const HEADER_OPTION: OptionName = OptionName("header", ValueKind::Number);
pub const KEEP_ALL_OPTION: OptionName = OptionName("keep_all", ValueKind::Switch);
pub const KEY_FIELD_OPTION: OptionName = OptionName("key_field", ValueKind::Text);
pub const MARK_MISSING_OPTION: OptionName = OptionName("mark_missing", ValueKind::Switch);
pub const MISSING_MAX: OptionName = OptionName("missing_max", ValueKind::Number);
pub const NO_QUOTES: OptionName = OptionName("no_quotes", ValueKind::Switch);
pub const ON_ERROR: OptionName = OptionName("on_error", ValueKind::Choice("OnError"));
pub const ON_EXISTING_OPTION: OptionName =
    OptionName("on_existing", ValueKind::Choice("OnExisting"));
pub const RECORDS_OPTION: OptionName = OptionName("records", ValueKind::Switch);
pub const RECORDS_AT_OPTION: OptionName = OptionName("records_at", ValueKind::Text);
pub const ROUND_DECIMALS_OPTION: OptionName = OptionName("round_decimals", ValueKind::Switch);
pub const SEPARATOR: OptionName = OptionName("separator", ValueKind::Other);
pub const STATE: OptionName = OptionName("state", ValueKind::Other);
pub const TIME_FIELD: OptionName = OptionName("time_field", ValueKind::Text);
pub const TIME_FORMAT: OptionName = OptionName("time_format", ValueKind::Text);
pub const TYPES_OPTION: OptionName = OptionName("types", ValueKind::Other);
pub const UNPACK_OPTION: OptionName = OptionName("unpack", ValueKind::Text);

pub const AFTER: OptionName = OptionName("after", ValueKind::Other);
pub const ALL_REVISIONS: OptionName = OptionName("all_revisions", ValueKind::Switch);
pub const AS_OF: OptionName = OptionName("as_of", ValueKind::Other);
pub const AS_OF_SEQ: OptionName = OptionName("as_of_seq", ValueKind::Other);
pub const DOCUMENTS: OptionName = OptionName("documents", ValueKind::Switch);
pub const EXTENDED_JSON: OptionName = OptionName("extended_json", ValueKind::Switch);
pub const FIELDS_OPTION: OptionName = OptionName("fields", ValueKind::Other);
pub const EXPORT_FORMAT_OPTION: OptionName = OptionName("format", ValueKind::Choice("FileFormat"));
pub const FILTER: OptionName = OptionName("filter", ValueKind::Other);
pub const NEWEST_OPTION: OptionName = OptionName("newest", ValueKind::Switch);
pub const SINCE: OptionName = OptionName("since", ValueKind::Other);
pub const SKIP_DAMAGED: OptionName = OptionName("skip_damaged", ValueKind::Switch);
pub const TIME: OptionName = OptionName("time", ValueKind::Text);
pub const TIME_ZONE: OptionName = OptionName("time_zone", ValueKind::Text);
pub const UNTIL: OptionName = OptionName("until", ValueKind::Other);

impl OptionName {
    /// The name alone.
    pub fn name(self) -> String {
        match Caller::current() {
            // These flags are repeated for each column or field.
            Caller::Command if self.0 == TYPES_OPTION.0 => "--type".to_owned(),
            Caller::Command if self.0 == ADD_FIELDS_OPTION.0 => "--add-field".to_owned(),
            Caller::Command => format!("--{}", self.0.replace('_', "-")),
            Caller::Rust | Caller::Python => self.0.to_owned(),
            Caller::Node => camel_case(self.0),
        }
    }

    /// The option with a value.
    pub fn with_value(self, value: impl Display) -> String {
        let value = value.to_string();
        self.with_literal(&match (Caller::current(), self.1) {
            (Caller::Command, _) => shell_quote(&value),
            (Caller::Python | Caller::Node, ValueKind::Number) => value,
            (Caller::Rust, _) if self.0 == ENCODING.0 => format!("Encoding::parse({value:?}).ok()"),
            (Caller::Rust, _) if self.0 == SEPARATOR.0 => {
                format!("Some(b'{}')", value.escape_default())
            }
            (Caller::Rust, ValueKind::Number) => format!("Some({value})"),
            (Caller::Rust, ValueKind::Choice(name)) => variant_path(name, &value),
            (Caller::Rust, ValueKind::OptionalChoice(name)) => {
                format!("Some({})", variant_path(name, &value))
            }
            (Caller::Rust, _) => format!("Some({value:?}.into())"),
            (Caller::Python | Caller::Node, _) => Value::from(value).to_string(),
        })
    }

    /// The option with a value that is written in the caller's language.
    fn with_literal(self, literal: &str) -> String {
        let separator = match Caller::current() {
            Caller::Command => " ",
            Caller::Python => "=",
            Caller::Rust | Caller::Node => ": ",
        };
        format!("{}{separator}{literal}", self.name())
    }
}

impl Display for OptionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match (self.1, Caller::current()) {
            (ValueKind::Switch, Caller::Python) => self.with_literal("True"),
            (ValueKind::Switch, Caller::Rust | Caller::Node) => self.with_literal("true"),
            _ => self.name(),
        })
    }
}

/// The option that declares the type of a column.
pub fn column_type_option(column: &str, column_type: &str) -> String {
    let is_plain = column.chars().all(|it| it.is_alphanumeric() || "_.".contains(it));
    let quoted = Value::from(column);
    TYPES_OPTION.with_literal(&match Caller::current() {
        Caller::Command if is_plain => format!("{column}={column_type}"),
        Caller::Command => {
            return format!("--type='{}={column_type}'", column.replace('\'', "'\\''"));
        }
        Caller::Rust => {
            format!("vec![({column:?}.into(), {})]", variant_path("ColumnType", column_type))
        }
        Caller::Python => format!("{{{quoted}: {column_type:?}}}"),
        Caller::Node => format!("{{ {quoted}: {column_type:?} }}"),
    })
}

/// The option that adds a constant field.
pub fn added_field_option(name: &str, value: &str) -> String {
    ADD_FIELDS_OPTION.with_literal(&match Caller::current() {
        Caller::Command if value.is_empty() => format!("{}=", shell_quote(name)),
        Caller::Command => format!("{}={}", shell_quote(name), shell_quote(value)),
        Caller::Rust => format!("vec![({name:?}.into(), {value:?}.into())]"),
        Caller::Python => format!("{{{}: {}}}", Value::from(name), Value::from(value)),
        Caller::Node => format!("{{ {}: {} }}", Value::from(name), Value::from(value)),
    })
}

/// The option that names the columns of a table.
pub fn columns_option(names: &[String]) -> String {
    COLUMNS_OPTION.with_literal(&match Caller::current() {
        Caller::Command => shell_quote(&names.join(",")),
        Caller::Rust => format!("{names:?}.map(String::from).into()"),
        Caller::Python | Caller::Node => Value::from(names).to_string(),
    })
}

/// How to name the columns of a table whose rows end with a separator. `header` is the line of its header.
pub fn trailing_column_advice(header: Option<u64>) -> String {
    let header = header.map(|line| HEADER_OPTION.with_value(line));
    let (terminator, names, separator) = match Caller::current() {
        Caller::Command => ("a comma", "a,b,c,", " "),
        Caller::Rust => ("an empty name", r#"["a", "b", "c", ""].map(String::from).into()"#, ", "),
        Caller::Python | Caller::Node => ("an empty name", r#"["a", "b", "c", ""]"#, ", "),
    };
    let header = header.map(|header| format!("{separator}{header}")).unwrap_or_default();
    format!("{terminator} after the last one, as in {}{header}", COLUMNS_OPTION.with_literal(names))
}

/// The call that changes settings of a collection.
pub fn format_configure_call(collection: &str, settings: &[(&str, Value)]) -> String {
    let caller = Caller::current();
    let setting = |(name, value): &(&str, Value)| match (caller, value) {
        (Caller::Command, Value::String(text)) => format!("{name}={}", shell_quote(text)),
        (Caller::Python, Value::Bool(true)) => format!("{name}=True"),
        (Caller::Command | Caller::Python, value) => format!("{name}={value}"),
        (Caller::Rust, value) => format!("({name:?}.into(), {value}.into())"),
        (Caller::Node, value) => format!("{}: {value}", camel_case(name)),
    };
    let settings: Vec<String> = settings.iter().map(setting).collect();
    let list = settings.join(", ");
    match caller {
        Caller::Command => format!("blockdb configure {collection} {}", settings.join(" ")),
        Caller::Rust => format!("db.collection({collection:?}).configure(&[{list}])"),
        Caller::Python => format!("db[{collection:?}].configure({list})"),
        Caller::Node => format!("db.collection({collection:?}).configure({{ {list} }})"),
    }
}

/// The end of a shell command whose output is to be imported.
pub fn import_command_suffix() -> &'static str {
    cli_or_library_text("| blockdb import NAME -", "> NEW_FILE")
}

/// The way to see what an import would store.
pub fn dry_run_option_name() -> &'static str {
    match Caller::current() {
        Caller::Command => "--dry-run",
        Caller::Rust | Caller::Python => "preview_import",
        Caller::Node => "previewImport",
    }
}

/// Chooses between the text for the command and the one for programs.
pub fn cli_or_library_text(cli_text: &'static str, library_text: &'static str) -> &'static str {
    if Caller::current() == Caller::Command { cli_text } else { library_text }
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| name + &capitalised(word))
}

fn variant_path(enum_name: &str, variant_name: &str) -> String {
    format!("{enum_name}::{}", capitalised(variant_name))
}

fn capitalised(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format_for_each_caller(text: impl Fn() -> String) -> [String; 4] {
        [Caller::Command, Caller::Rust, Caller::Python, Caller::Node]
            .map(|it| it.run_as_caller(&text))
    }

    #[test]
    fn an_option_is_written_as_its_caller_has_to_write_it() {
        assert_eq!(
            format_for_each_caller(|| AS_IS_OPTION.to_string()),
            ["--as-is", "as_is: true", "as_is=True", "asIs: true"]
        );
        assert_eq!(
            format_for_each_caller(|| HEADER_OPTION.with_value(2)),
            ["--header 2", "header: Some(2)", "header=2", "header: 2"]
        );
        assert_eq!(
            format_for_each_caller(|| ON_EXISTING_OPTION.with_value("revise")),
            [
                "--on-existing revise",
                "on_existing: OnExisting::Revise",
                r#"on_existing="revise""#,
                r#"onExisting: "revise""#
            ]
        );
        assert_eq!(
            format_for_each_caller(|| column_type_option("it's", "float")),
            [
                r"--type='it'\''s=float'",
                r#"types: vec![("it's".into(), ColumnType::Float)]"#,
                r#"types={"it's": "float"}"#,
                r#"types: { "it's": "float" }"#
            ]
        );
    }

    #[test]
    fn settings_are_changed_by_the_call_of_each_caller() {
        let settings = [("revisions", true.into()), ("ended_field", "gone".into())];
        assert_eq!(
            format_for_each_caller(|| format_configure_call("c", &settings)),
            [
                "blockdb configure c revisions=true ended_field=gone",
                r#"db.collection("c").configure(&[("revisions".into(), true.into()), ("ended_field".into(), "gone".into())])"#,
                r#"db["c"].configure(revisions=True, ended_field="gone")"#,
                r#"db.collection("c").configure({ revisions: true, endedField: "gone" })"#
            ]
        );
    }
}
