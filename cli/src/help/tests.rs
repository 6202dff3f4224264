use std::cell::RefCell;
use std::ffi::OsString;
use std::path::Path;

use clap::error::ErrorKind;
use clap::{ArgMatches, Command, CommandFactory, FromArgMatches};

use super::{
    COMMANDS_BY_HEADING, FIRST_STEPS_TEXT, GLOBAL_OPTIONS_NOTES, commands_named,
    examples_and_notes, global_options,
};
use crate::args::Cli;

/// A screen and a half. A new command must replace another one, or become a subcommand.
const OVERVIEW_LINES_MAX: usize = 81;
const COLUMNS_MAX: usize = 80;

thread_local! {
    /// Building the definition takes much longer than parsing a command line with it.
    static DEFINITION: RefCell<Command> = RefCell::new(Cli::command_with_help_layout().term_width(COLUMNS_MAX));
}

fn parse_arguments<W: Into<OsString> + Clone>(
    words: impl Iterator<Item = W>,
) -> Result<ArgMatches, clap::Error> {
    DEFINITION.with_borrow_mut(|definition| definition.try_get_matches_from_mut(words))
}

/// All commands and subcommands, each with the words that name it, such as `key rotate`.
fn all_commands() -> Vec<(String, Command)> {
    let root = Cli::command();
    let mut commands = Vec::new();
    for command in root.get_subcommands() {
        let name = command.get_name();
        commands.push((name.to_owned(), command.clone()));
        for subcommand in command.get_subcommands() {
            assert!(!subcommand.has_subcommands(), "the help has only two levels");
            commands.push((format!("{name} {}", subcommand.get_name()), subcommand.clone()));
        }
    }
    commands
}

/// The help that `blockdb` prints for these arguments.
fn help(arguments: &str) -> String {
    let words = ["blockdb"].into_iter().chain(arguments.split(' '));
    let error = parse_arguments(words).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{arguments}");
    error.render().to_string()
}

/// The indented command lines of a help text that call `blockdb`. A line continues after `\` and within single quotes.
fn command_lines(text: &str) -> Vec<String> {
    let mut commands: Vec<String> = Vec::new();
    let mut is_continued = false;
    for line in text.lines() {
        let is_call = line.starts_with("  ") && line.contains("blockdb ");
        match commands.last_mut() {
            Some(last) if is_continued => *last += &format!("\n{line}"),
            _ if is_call || line.starts_with("  echo ") => commands.push(line.to_owned()),
            _ => continue,
        }
        let last = commands.last().unwrap();
        is_continued = last.ends_with('\\') || last.matches('\'').count() % 2 == 1;
    }
    commands
}

/// Parses the call of `blockdb` in a command line, and returns the words that name its command.
fn parse_example(line: &str) -> String {
    // Every second part is inside single quotes.
    let unquoted: String = line.split('\'').step_by(2).collect();
    assert!(!unquoted.contains(['$', '`', '"']), "a shell would change this example:\n{line}");
    let words = shlex::split(&line.replace("\\\n", " "))
        .unwrap_or_else(|| panic!("a quote is open:\n{line}"));
    let call = words.into_iter().skip_while(|word| word != "blockdb");
    let call = call.take_while(|word| !["|", ">", ">>"].contains(&word.as_str()));
    let matches = parse_arguments(call).unwrap_or_else(|error| panic!("{line}\n{error}"));
    Cli::from_arg_matches(&matches).unwrap();
    let (name, inner) = matches.subcommand().unwrap();
    inner.subcommand_name().map_or(name.to_owned(), |inner| format!("{name} {inner}"))
}

#[test]
fn the_overview_begins_with_the_first_steps_and_fits_a_screen_and_a_half() {
    let overview = help("--help");
    let lines: Vec<&str> = overview.lines().collect();
    assert_eq!(lines[1], "Start here:");
    assert!(lines[2].starts_with("  blockdb demo "), "{overview}");
    assert!(lines.len() <= OVERVIEW_LINES_MAX, "{} lines:\n{overview}", lines.len());
    assert_eq!(lines.iter().find(|line| line.chars().count() > COLUMNS_MAX), None);
    assert_eq!([help("-h"), help("help")], [overview.clone(), overview]);
}

#[test]
fn every_command_is_under_exactly_one_heading() {
    let root = Cli::command();
    let overview = help("--help");
    for name in root.get_subcommands().map(Command::get_name) {
        let rows = overview.lines().filter(|line| line.starts_with(&format!("  {name} ")));
        assert_eq!(rows.count(), 1, "name {name} once in HEADINGS");
    }
    for (title, names) in COMMANDS_BY_HEADING.into_iter().filter(|_| cfg!(feature = "server")) {
        let count = commands_named(&root, names).count();
        assert_eq!(count, names.split(' ').count(), "{title} names an unknown command");
    }
}

#[test]
fn global_options_are_listed_in_one_place_and_accepted_by_every_command() {
    let root = Cli::command();
    let options_help = help("help options");
    let rows: Vec<String> = global_options(&root)
        .map(|option| format!("  --{} <", option.get_long().unwrap()))
        .collect();
    assert_eq!(rows.iter().find(|row| !options_help.contains(*row)), None, "{options_help}");
    for (name, _) in all_commands() {
        for flag in ["-h", "--help"] {
            let text = help(&format!("{name} --db elsewhere --wait 1 --ca ca.crt {flag}"));
            assert_eq!(rows.iter().find(|row| text.contains(*row)), None, "{text}");
            assert!(text.contains("blockdb help options"), "{text}");
        }
    }
    let line = "blockdb man --db elsewhere --signing-key a --cose-key b";
    let matches = parse_arguments(line.split(' ')).unwrap();
    assert_eq!(Cli::from_arg_matches(&matches).unwrap().db, Path::new("elsewhere"));
}

#[test]
fn the_short_help_has_the_examples_and_the_long_one_also_the_notes() {
    let [short, long] = ["get -h", "get --help"].map(help);
    for text in ["--revision <N>", "  blockdb get packages bash\n"] {
        assert!(short.contains(text) && long.contains(text), "{text}");
    }
    assert!(long.contains("exit status 4") && !short.contains("exit status 4"));
}

#[test]
fn the_short_help_of_configure_lists_the_settings() {
    let short = help("configure -h");
    for setting in ["block_records", "key_field", "compression", "retain_max_days"] {
        assert!(short.contains(setting), "{setting}: {short}");
    }
}

#[test]
fn the_period_of_erasures_selects_erasures_and_that_of_other_commands_records() {
    let [erasures, find] = ["erasures -h", "find -h"].map(help);
    assert_eq!(erasures.matches("List the erasures made").count(), 2, "{erasures}");
    assert!(!erasures.contains("Only records") && find.contains("Only records"), "{erasures}");
}

#[test]
fn every_command_has_an_example_and_all_examples_are_valid() {
    for (name, command) in all_commands() {
        let text = examples_and_notes(&command);
        assert!(text.starts_with("Example:\n  "), "{name} has no example");
        let (examples, notes) = text.split_once("\n\n").unwrap_or((&text, ""));
        let called_commands: Vec<String> =
            command_lines(examples).iter().map(|line| parse_example(line)).collect();
        let calls_command =
            |called_command: &String| format!("{called_command} ").starts_with(&format!("{name} "));
        assert!(called_commands.iter().any(calls_command), "no example of {name} calls it");
        for line in command_lines(notes) {
            parse_example(&line);
        }
    }
    let options_help_examples: Vec<String> =
        command_lines(GLOBAL_OPTIONS_NOTES).iter().map(|line| parse_example(line)).collect();
    assert_eq!(options_help_examples, ["get", "collections"]);
    // A description follows each first step.
    let steps =
        FIRST_STEPS_TEXT.lines().map(|line| parse_example(line.trim().split("  ").next().unwrap()));
    assert_eq!(steps.collect::<Vec<_>>(), ["demo", "import", "find"]);
}

#[test]
fn examples_fit_a_terminal_of_80_columns() {
    for (name, command) in all_commands() {
        let text = examples_and_notes(&command);
        let mut indented = text.lines().filter(|line| line.starts_with(' '));
        let long = indented.find(|line| line.chars().count() > COLUMNS_MAX);
        assert_eq!(long, None, "a line in the help of {name} is too long");
    }
}

#[test]
fn every_command_and_option_has_a_description() {
    for (name, command) in all_commands() {
        assert!(command.get_about().is_some(), "{name}");
        let undocumented = command.get_arguments().find(|option| option.get_help().is_none());
        assert_eq!(undocumented.map(|option| option.get_id().as_str()), None, "{name}");
    }
}

/// The words of the calls of `blockdb` in a block of shell commands, also in pipes and containers.
#[cfg(feature = "server")]
fn calls_in(block: &str) -> Vec<Vec<String>> {
    let starts = block.match_indices("blockdb ").map(|(start, _)| start).filter(|start| {
        let before = block[..*start].trim_end_matches(' ');
        let leads = ["\n", "$", "|", "&&", " --", " blockdb", "=master.key"];
        before.is_empty() || leads.iter().any(|lead| before.ends_with(lead))
    });
    let calls = starts.map(|start| {
        let rest = block[start..].replace("\\\n", " ");
        let words = shlex::split(rest.lines().next().unwrap()).expect(&rest).into_iter();
        words.take_while(|word| !["|", ">", ">>", "<", "&", "&&"].contains(&&**word)).collect()
    });
    calls.collect()
}

/// tests/manual/README.md describes the blocks of this manual.
#[test]
#[cfg(feature = "server")]
fn the_commands_of_the_frozen_manual_are_parsed() {
    let manual = include_str!("../../../tests/manual/0.3.frozen");
    let blocks = manual.split("```").skip(1).step_by(2).map(|it| it.split_once('\n').unwrap());
    let (mut count, mut faults) = (0, Vec::new());
    for (label, block) in blocks.filter(|(label, _)| ["console", "sh", "names"].contains(label)) {
        for call in calls_in(block) {
            count += 1;
            let parsed = parse_arguments(call.iter()).and_then(|it| Cli::from_arg_matches(&it));
            let Err(error) = parsed else { continue };
            let is_fault = match error.kind() {
                ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand => true,
                ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => false,
                // A name in the text lacks arguments, or has placeholders.
                _ => label != "names",
            };
            faults.extend(is_fault.then(|| format!("{}\n{error}", call.join(" "))));
        }
    }
    assert!(count > 1000 && faults.is_empty(), "of {count} calls:\n{}", faults.join("\n"));
}
