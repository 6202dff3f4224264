//! Options and calls in messages, written as the caller has to write them: `--as-is`, `as_is=True` or `asIs: true`.
//!
//! Messages are made deep inside the readers, and contain the user's data, so finished ones cannot be rewritten safely.
//! Instead each thread knows its [`Caller`], and the constants of this module use it when they are formatted.

use std::cell::Cell;
use std::fmt::{self, Display};

use serde_json::Value;

thread_local! {
    /// The command also uses parts of this crate outside of an import or an export.
    static CALLER: Cell<Caller> = const { Cell::new(Caller::Command) };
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
    pub(crate) fn here() -> Caller {
        CALLER.get()
    }

    /// Runs `act` with this caller for the current thread.
    pub(crate) fn within<T>(self, act: impl FnOnce() -> T) -> T {
        struct Restore(Caller);
        impl Drop for Restore {
            fn drop(&mut self) {
                CALLER.set(self.0);
            }
        }
        let _restore = Restore(CALLER.replace(self));
        act()
    }
}

/// An option of an import or an export. Formatting it gives its name, or for a switch the text that turns it on.
#[derive(Clone, Copy, Debug)]
pub struct Opt(&'static str, Kind);

/// The value that an option takes.
#[derive(Clone, Copy, Debug)]
enum Kind {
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

pub const AS_IS: Opt = Opt("as_is", Kind::Switch);
pub const BATCH: Opt = Opt("batch", Kind::Other);
pub const COLUMNS: Opt = Opt("columns", Kind::Other);
pub const DECIMAL: Opt = Opt("decimal", Kind::OptionalChoice("Decimal"));
pub const ENCODING: Opt = Opt("encoding", Kind::Other);
pub const EXPAND_DOTS: Opt = Opt("expand_dots", Kind::Switch);
pub const FORMAT: Opt = Opt("format", Kind::OptionalChoice("InputFormat"));
pub const HEADER: Opt = Opt("header", Kind::Number);
pub const KEEP_ALL: Opt = Opt("keep_all", Kind::Switch);
pub const KEY_FIELD: Opt = Opt("key_field", Kind::Text);
pub const MARK_MISSING: Opt = Opt("mark_missing", Kind::Switch);
pub const MISSING_MAX: Opt = Opt("missing_max", Kind::Number);
pub const NO_QUOTES: Opt = Opt("no_quotes", Kind::Switch);
pub const ON_ERROR: Opt = Opt("on_error", Kind::Choice("OnError"));
pub const ON_EXISTING: Opt = Opt("on_existing", Kind::Choice("OnExisting"));
pub const RECORDS: Opt = Opt("records", Kind::Switch);
pub const RECORDS_AT: Opt = Opt("records_at", Kind::Text);
pub const ROUND_DECIMALS: Opt = Opt("round_decimals", Kind::Switch);
pub const SEPARATOR: Opt = Opt("separator", Kind::Other);
pub const STATE: Opt = Opt("state", Kind::Other);
pub const TIME_FIELD: Opt = Opt("time_field", Kind::Text);
pub const TIME_FORMAT: Opt = Opt("time_format", Kind::Text);
pub const TYPES: Opt = Opt("types", Kind::Other);
pub const UNPACK: Opt = Opt("unpack", Kind::Text);

pub const AFTER: Opt = Opt("after", Kind::Other);
pub const AS_OF: Opt = Opt("as_of", Kind::Other);
pub const AS_OF_SEQ: Opt = Opt("as_of_seq", Kind::Other);
pub const DOCUMENTS: Opt = Opt("documents", Kind::Switch);
pub const EXTENDED_JSON: Opt = Opt("extended_json", Kind::Switch);
pub const FIELDS: Opt = Opt("fields", Kind::Other);
pub const FILE_FORMAT: Opt = Opt("format", Kind::Choice("FileFormat"));
pub const FILTER: Opt = Opt("filter", Kind::Other);
pub const NEWEST: Opt = Opt("newest", Kind::Switch);
pub const SINCE: Opt = Opt("since", Kind::Other);
pub const SKIP_DAMAGED: Opt = Opt("skip_damaged", Kind::Switch);
pub const TIME_ZONE: Opt = Opt("time_zone", Kind::Text);
pub const UNTIL: Opt = Opt("until", Kind::Other);

impl Opt {
    /// The name alone.
    pub fn name(self) -> String {
        match Caller::here() {
            // The flag is repeated for each column.
            Caller::Command if self.0 == TYPES.0 => "--type".to_owned(),
            Caller::Command => format!("--{}", self.0.replace('_', "-")),
            Caller::Rust | Caller::Python => self.0.to_owned(),
            Caller::Node => camel_case(self.0),
        }
    }

    /// The option with a value.
    pub fn with(self, value: impl Display) -> String {
        let value = value.to_string();
        self.set_to(&match (Caller::here(), self.1) {
            (Caller::Command, _) => shell_word(&value),
            (Caller::Python | Caller::Node, Kind::Number) => value,
            (Caller::Rust, _) if self.0 == ENCODING.0 => format!("Encoding::parse({value:?}).ok()"),
            (Caller::Rust, _) if self.0 == SEPARATOR.0 => {
                format!("Some(b'{}')", value.escape_default())
            }
            (Caller::Rust, Kind::Number) => format!("Some({value})"),
            (Caller::Rust, Kind::Choice(name)) => variant(name, &value),
            (Caller::Rust, Kind::OptionalChoice(name)) => {
                format!("Some({})", variant(name, &value))
            }
            (Caller::Rust, _) => format!("Some({value:?}.into())"),
            (Caller::Python | Caller::Node, _) => Value::from(value).to_string(),
        })
    }

    /// The option with a value that is written in the caller's language.
    fn set_to(self, code: &str) -> String {
        let between = match Caller::here() {
            Caller::Command => " ",
            Caller::Python => "=",
            Caller::Rust | Caller::Node => ": ",
        };
        format!("{}{between}{code}", self.name())
    }
}

impl Display for Opt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match (self.1, Caller::here()) {
            (Kind::Switch, Caller::Python) => self.set_to("True"),
            (Kind::Switch, Caller::Rust | Caller::Node) => self.set_to("true"),
            _ => self.name(),
        })
    }
}

/// The option that declares the type of a column.
pub fn column_type(column: &str, kind: &str) -> String {
    let is_plain = column.chars().all(|it| it.is_alphanumeric() || "_.".contains(it));
    let quoted = Value::from(column);
    TYPES.set_to(&match Caller::here() {
        Caller::Command if is_plain => format!("{column}={kind}"),
        Caller::Command => return format!("--type='{}={kind}'", column.replace('\'', "'\\''")),
        Caller::Rust => format!("vec![({column:?}.into(), {})]", variant("ColumnType", kind)),
        Caller::Python => format!("{{{quoted}: {kind:?}}}"),
        Caller::Node => format!("{{ {quoted}: {kind:?} }}"),
    })
}

/// The option that names the columns of a table.
pub fn columns(names: &[String]) -> String {
    COLUMNS.set_to(&match Caller::here() {
        Caller::Command => shell_word(&names.join(",")),
        Caller::Rust => format!("{names:?}.map(String::from).into()"),
        Caller::Python | Caller::Node => Value::from(names).to_string(),
    })
}

/// How to name the columns of a table whose rows end with a separator. `header` is the line of its header.
pub fn trailing_column(header: Option<u64>) -> String {
    let header = header.map(|line| HEADER.with(line));
    let (mark, names, between) = match Caller::here() {
        Caller::Command => ("a comma", "a,b,c,", " "),
        Caller::Rust => ("an empty name", r#"["a", "b", "c", ""].map(String::from).into()"#, ", "),
        Caller::Python | Caller::Node => ("an empty name", r#"["a", "b", "c", ""]"#, ", "),
    };
    let header = header.map(|header| format!("{between}{header}")).unwrap_or_default();
    format!("{mark} after the last one, as in {}{header}", COLUMNS.set_to(names))
}

/// The call that changes settings of a collection.
pub fn configure(collection: &str, settings: &[(&str, Value)]) -> String {
    let caller = Caller::here();
    let setting = |(name, value): &(&str, Value)| match (caller, value) {
        (Caller::Command, Value::String(text)) => format!("{name}={}", shell_word(text)),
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
pub fn pipe() -> &'static str {
    for_command_or("| blockdb import NAME -", "> NEW_FILE")
}

/// The way to see what an import would store.
pub fn preview() -> &'static str {
    match Caller::here() {
        Caller::Command => "--dry-run",
        Caller::Rust | Caller::Python => "preview_import",
        Caller::Node => "previewImport",
    }
}

/// Chooses between the text for the command and the one for programs.
pub fn for_command_or(command: &'static str, programs: &'static str) -> &'static str {
    if Caller::here() == Caller::Command { command } else { programs }
}

/// A text as one word of a shell command.
fn shell_word(text: &str) -> String {
    let is_plain = |it: char| it.is_alphanumeric() || "/.,:_-@%+".contains(it);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| name + &capitalised(word))
}

fn variant(name: &str, word: &str) -> String {
    format!("{name}::{}", capitalised(word))
}

fn capitalised(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(text: impl Fn() -> String) -> [String; 4] {
        [Caller::Command, Caller::Rust, Caller::Python, Caller::Node].map(|it| it.within(&text))
    }

    #[test]
    fn an_option_is_written_as_its_caller_has_to_write_it() {
        assert_eq!(
            written(|| AS_IS.to_string()),
            ["--as-is", "as_is: true", "as_is=True", "asIs: true"]
        );
        assert_eq!(
            written(|| HEADER.with(2)),
            ["--header 2", "header: Some(2)", "header=2", "header: 2"]
        );
        assert_eq!(
            written(|| ON_EXISTING.with("revise")),
            [
                "--on-existing revise",
                "on_existing: OnExisting::Revise",
                r#"on_existing="revise""#,
                r#"onExisting: "revise""#
            ]
        );
        assert_eq!(
            written(|| column_type("it's", "float")),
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
            written(|| configure("c", &settings)),
            [
                "blockdb configure c revisions=true ended_field=gone",
                r#"db.collection("c").configure(&[("revisions".into(), true.into()), ("ended_field".into(), "gone".into())])"#,
                r#"db["c"].configure(revisions=True, ended_field="gone")"#,
                r#"db.collection("c").configure({ revisions: true, endedField: "gone" })"#
            ]
        );
    }
}
