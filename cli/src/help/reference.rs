//! Generates `docs/reference/commands.md` from the help texts, and tests that the page is up to date.

#![allow(clippy::disallowed_methods, reason = "a test reads the project's own files")]

use std::path::Path;

use clap::{Arg, Command, CommandFactory};

use super::{
    COMMANDS_BY_HEADING, GLOBAL_OPTIONS_NOTES, OPTIONS_ABOUT, about_text, commands_named,
    examples_and_notes, global_options, unwrap_paragraphs,
};
use crate::args::Cli;

const INTRODUCTION: &str = "\
# Commands

This page is generated from the help texts. `blockdb COMMAND -h` shows the options and examples of a command, and
`blockdb COMMAND --help` also its notes. [interfaces.md](interfaces.md#the-command) explains how commands work next to
other processes, and [errors.md](errors.md) lists the error codes.

";

fn page() -> String {
    let mut root = Cli::command();
    root.build();
    let mut page = format!("{INTRODUCTION}| heading | commands |\n|---|---|\n");
    for (title, names) in COMMANDS_BY_HEADING {
        let links: Vec<String> =
            names.split(' ').map(|name| format!("[{name}](#blockdb-{name})")).collect();
        page += &format!("| {title} | {} |\n", links.join(", "));
    }
    page += &format!("\n## Global options\n\n{OPTIONS_ABOUT}.\n\n");
    page += &table(global_options(&root));
    page += &notes_markdown(&unwrap_paragraphs(GLOBAL_OPTIONS_NOTES));
    for (title, names) in COMMANDS_BY_HEADING {
        page += &format!("## {title}\n\n");
        for command in commands_named(&root, names) {
            let name = format!("blockdb {}", command.get_name());
            page += &section("###", &name, command);
            for subcommand in
                command.get_subcommands().filter(|subcommand| subcommand.get_name() != "help")
            {
                page += &section("####", &format!("{name} {}", subcommand.get_name()), subcommand);
            }
        }
    }
    format!("{}\n", page.trim_end())
}

fn section(heading_marker: &str, name: &str, command: &Command) -> String {
    let is_listed = |option: &&Arg| {
        !option.is_global_set() && !option.is_hide_set() && option.get_id() != "help"
    };
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ");
    let options = command.get_arguments().filter(|option| !option.is_positional());
    format!(
        "{heading_marker} {name}\n\n{}.\n\n`{usage}`\n\n{}{}",
        escape_markdown(&about_text(command)),
        table(command.get_positionals().chain(options).filter(is_listed)),
        notes_markdown(&examples_and_notes(command)),
    )
}

fn table<'a>(options: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = options.map(row).collect();
    if rows.is_empty() { rows } else { format!("| argument | meaning |\n|---|---|\n{rows}\n") }
}

fn row(option: &Arg) -> String {
    let mut text = option.get_help().map(ToString::to_string).unwrap_or_default();
    if option.get_action().takes_values() {
        let values = option.get_possible_values();
        let names: Vec<&str> = values.iter().map(|value| value.get_name()).collect();
        if !names.is_empty() {
            text += &format!(" [values: {}]", names.join(", "));
        }
        if let ([value], false) = (option.get_default_values(), option.is_hide_default_value_set())
        {
            text += &format!(" [default: {}]", value.to_string_lossy());
        }
    }
    if let Some(variable) = option.get_env() {
        text += &format!(" [variable: {}]", variable.to_string_lossy());
    }
    let short = option.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
    let name = format!("{short}{option}").replace('|', "\\|");
    format!("| `{name}` | {} |\n", escape_markdown(&text).replace('|', "\\|"))
}

/// Converts examples and notes. Indented lines become a block of code, and each other line is a paragraph.
fn notes_markdown(text: &str) -> String {
    let lines: Vec<&str> = text.lines().filter(|line| *line != "Example:").collect();
    let is_code = |line: &str| line.starts_with(' ');
    let parts = lines.chunk_by(|line, next| is_code(line) && is_code(next));
    let parts = parts.map(|part| match part[0] {
        "" => String::new(),
        line if is_code(line) => format!("```text\n{}\n```\n\n", part.join("\n")),
        line => format!("{}\n\n", escape_markdown(line)),
    });
    parts.collect()
}

/// Escapes the characters that have a meaning in Markdown, except between backquotes.
fn escape_markdown(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    for character in text.chars() {
        is_code ^= character == '`';
        let begins_emphasis = character == '_' && escaped.ends_with(' ');
        if !is_code && (begins_emphasis || "\\*<$".contains(character)) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[test]
fn the_page_of_commands_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/commands.md");
    let page = page();
    if std::env::var_os("BLOCKDB_WRITE_COMMANDS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(&path).unwrap() == page,
        "docs/reference/commands.md is out of date; this command writes it:\n\
         BLOCKDB_WRITE_COMMANDS=1 cargo test -p blockdb-cli --bin blockdb the_page_of_commands"
    );
}
