//! Prints an [`Assessment`], and derives the exit status from it. In JSON, the report of the command has it in the
//! field `assessment`.

use std::io::ErrorKind;

use blockdb::proof::Assessment;

use crate::exit::{CommandFailure, CommandResult};
use crate::output::{Output, print_note};

/// Prints one table: the verdict, a line for each topic, `detail_rows`, and the footnote. It prints nothing in JSON.
pub fn print_assessment(
    output: &mut Output,
    assessment: &Assessment,
    detail_rows: Vec<(&str, String)>,
) -> CommandResult {
    if output.is_json() {
        return Ok(());
    }
    let lines = assessment.lines();
    let mut rows = vec![("verdict", assessment.headline())];
    // `rank` is the severity of the worst finding about the topic.
    rows.extend(
        lines.iter().map(|it| (it.topic.as_str(), format!("{}: {}", it.rank.label(), it.text))),
    );
    rows.extend(detail_rows);
    rows.extend(
        Some(assessment.footnote()).filter(|it| !it.is_empty()).map(|it| ("as always", it)),
    );
    let rows = rows.into_iter().map(|(name, text)| vec![name.to_owned(), text]);
    match output.write_wrapped_rows(rows.collect()) {
        // A closed pipe would end the command with 0.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => Ok(result?),
    }
}

/// Writes the warnings to stderr, and returns the outcome: status 0 if proven, 1 if a required proof is missing, and 3 after a failure.
/// A closed pipe does not hide the status.
pub fn exit_outcome(output: &mut Output, assessment: &Assessment) -> CommandResult {
    let flush_result = output.flush();
    // A terminal has just shown them in the verdict.
    for warning in assessment.warnings().filter(|_| output.is_json() || !output.is_terminal()) {
        print_note(output.format(), &warning.text);
    }
    // `Alarm` is a failure whose error has its own advice.
    assessment.to_result().map_err(CommandFailure::Alarm)?;
    Ok(flush_result?)
}
