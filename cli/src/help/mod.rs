//! The layout of the help. The texts are next to the options that they describe: in `args.rs` and under `commands`.
//!
//! | command line | shows |
//! |---|---|
//! | `blockdb --help` | the first steps, and one line for each command under its heading |
//! | `blockdb COMMAND -h` | the options and examples of this command |
//! | `blockdb COMMAND --help` | also its notes |
//! | `blockdb help options` | the global options and the exit statuses |
//!
//! A command writes its examples and notes into one `after_help`: first the line `Example:` and indented command lines,
//! then an empty line and the notes.

#[cfg(all(test, feature = "server"))]
mod reference;
#[cfg(test)]
mod tests;

use clap::builder::StyledStr;
use clap::{Arg, Command};

/// The help topic with the global options. The parser knows it as a hidden command.
pub const OPTIONS_TOPIC: &str = "options";

/// The headings of the overview and their commands. Each heading has a folder under `commands`. A build without the
/// server lacks some of the commands.
const COMMANDS_BY_HEADING: [(&str, &str); 5] = [
    ("Collections", "create collections describe configure schema index drop"),
    (
        "Records",
        "import export follow compare insert put txn get scan find search count aggregate unusual sql history diff trace watch",
    ),
    (
        "Proofs",
        "auditor verify prove evidence check verifier-key receipt checkpoint seal export-tlog witness monitor",
    ),
    ("Protection of data", "erase erasures hold expire encrypt key token role tenant certs"),
    (
        "Servers and tools",
        "init serve ui health cluster dev backup restore archive repair stats top bench demo completions man",
    ),
];

/// Columns for the name of a command in the overview.
const NAME_COLUMNS: usize = 12;

const FIRST_STEPS_TEXT: &str = concat!(
    "  blockdb demo                     Try the main features on sample data\n",
    "  blockdb import people FILE       Store your own JSON or CSV\n",
    "  blockdb find people --limit 5    Read it back",
);

const MORE_HELP: &str =
    "blockdb COMMAND -h shows examples; blockdb help options lists global options.";

const GLOBAL_OPTIONS_HINT: &str = "Global options such as --db and --output: blockdb help options";

const OPTIONS_ABOUT: &str = "Global options, which all commands accept before or after their name";

const GLOBAL_OPTIONS_NOTES: &str = "\
Example:
  blockdb --db ./shop --output json get orders o-1
  blockdb collections --db https://db.example.com:7420 --token-file app.token

--db also takes the folder of blockdb init, and finds the master key there. Any other encrypted
database needs its master key in BLOCKDB_MASTER_KEY; see blockdb help encrypt.
blockdb --version prints the version.

Exit status:
  0  success
  1  failure, or rejected input lines
  2  wrong usage
  3  integrity violation, corrupt data, an invalid receipt, or rows that differ
  4  missing or erased record, missing collection or database";

/// Prepares `root` for the terminal. The commands accept the global options, but only [`OPTIONS_TOPIC`] lists them.
pub fn for_terminal(root: Command) -> Command {
    let listed_options = global_options(&root).map(|option| option.clone().global(false));
    let topic = Command::new(OPTIONS_TOPIC)
        .about(OPTIONS_ABOUT)
        .help_template("{about-with-newline}\n{all-args}{after-help}")
        .args(listed_options)
        .after_help(unwrap_paragraphs(GLOBAL_OPTIONS_NOTES))
        .hide(true);
    let overview_text = overview(&root);
    root.mut_args(|option| {
        let is_global = option.is_global_set();
        option.hide(is_global)
    })
    .mut_subcommands(with_short_help)
    .subcommand(topic)
    .override_help(overview_text)
}

/// Prepares `root` for the main manual page, which lists the global options itself.
pub fn for_manual(root: Command) -> Command {
    root.after_help(format!(
        "Start here:\n{FIRST_STEPS_TEXT}\n\n{}",
        unwrap_paragraphs(GLOBAL_OPTIONS_NOTES)
    ))
}

fn global_options(root: &Command) -> impl Iterator<Item = &Arg> {
    root.get_arguments().filter(|option| option.is_global_set())
}

/// The text of `blockdb --help`. clap would list all commands under one heading.
fn overview(root: &Command) -> StyledStr {
    let heading_style = root.get_styles().get_header();
    let literal_style = root.get_styles().get_literal();
    let mut lines = vec![
        about_text(root),
        format!("{heading_style}Start here:{heading_style:#}\n{FIRST_STEPS_TEXT}"),
    ];
    for (title, names) in COMMANDS_BY_HEADING {
        let mut commands = commands_named(root, names).peekable();
        if commands.peek().is_some() {
            // The first steps need no empty line after them, which keeps the overview within its length.
            let gap = if title == COMMANDS_BY_HEADING[0].0 { "" } else { "\n" };
            lines.push(format!("{gap}{heading_style}{title}:{heading_style:#}"));
        }
        for command in commands {
            let name = command.get_name();
            let about = about_text(command);
            lines.push(format!("  {literal_style}{name:NAME_COLUMNS$}{literal_style:#}  {about}"));
        }
    }
    let usage = "blockdb [--db PATH|URL] [--output json] COMMAND ...";
    lines.push(format!("{heading_style}Usage:{heading_style:#} {usage}\n{MORE_HELP}"));
    lines.join("\n").into()
}

/// The commands of a heading that this build has.
fn commands_named<'a>(root: &'a Command, names: &'a str) -> impl Iterator<Item = &'a Command> {
    names.split(' ').filter_map(move |name| root.find_subcommand(name))
}

fn about_text(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// The examples and notes of a command, with one line for each paragraph.
fn examples_and_notes(command: &Command) -> String {
    command.get_after_help().map(|help| unwrap_paragraphs(&help.to_string())).unwrap_or_default()
}

/// Leaves the notes out of the short help of `command` and its subcommands.
fn with_short_help(command: Command) -> Command {
    let long_help = examples_and_notes(&command);
    let examples = long_help.split("\n\n").next().unwrap_or_default();
    command
        .after_help(format!("{examples}\n\n{GLOBAL_OPTIONS_HINT}"))
        .after_long_help(format!("{long_help}\n\n{GLOBAL_OPTIONS_HINT}"))
        .mut_subcommands(with_short_help)
}

/// Joins the lines of each paragraph, so that it can be wrapped for any terminal. Indented lines remain.
fn unwrap_paragraphs(text: &str) -> String {
    let mut joined = String::new();
    let mut was_text = false;
    for line in text.lines() {
        let is_text = !line.is_empty() && !line.starts_with(' ');
        if !joined.is_empty() {
            joined.push(if was_text && is_text { ' ' } else { '\n' });
        }
        joined += line;
        was_text = is_text;
    }
    joined
}
