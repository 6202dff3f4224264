//! Shows an [`Assessment`], and ends the command as it demands. In JSON, the report of the command has it in the field `assessment`.

use std::io::ErrorKind;

use blockdb::proof::Assessment;

use crate::exit::{Failure, Outcome};
use crate::output::{Output, note};

/// Prints one table: the verdict, each requirement with the worst first, and then `facts`. It prints nothing in JSON.
pub fn show(output: &mut Output, assessment: &Assessment, facts: Vec<(&str, String)>) -> Outcome {
    if output.is_json() {
        return Ok(());
    }
    let mut rows = vec![("verdict", assessment.summary())];
    rows.extend(
        assessment
            .in_order()
            .map(|it| (it.topic.as_str(), format!("{}: {}", it.standing.label(), it.text))),
    );
    let rows = rows.into_iter().chain(facts).map(|(name, text)| vec![name.to_owned(), text]);
    match output.rows(&[], rows.collect()) {
        // A closed pipe would end the command with 0.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        shown => Ok(shown?),
    }
}

/// Writes the warnings to stderr, and returns the outcome: status 0 if proven, 1 if a required proof is missing, and 3 after a failure.
/// A closed pipe does not hide the status.
pub fn finish(output: &mut Output, assessment: &Assessment) -> Outcome {
    let flushed = output.flush();
    for warning in assessment.warnings() {
        note(output.format(), &warning.text);
    }
    assessment.to_result().map_err(Failure::Alarm)?;
    Ok(flushed?)
}
