//! Prints an [`Assessment`], and derives the exit status from it. In JSON, the report of the command has it in the
//! field `assessment`.

use std::io::ErrorKind;

use blockdb::proof::Assessment;
#[cfg(feature = "server")]
use blockdb_audit::monitor::Finding;

use crate::exit::{CommandFailure, CommandResult};
use crate::output::{Output, print_note};

/// Prints one table: the verdict, a line for each topic, `detail_rows`, and the footnote. It prints nothing in JSON.
pub fn print_assessment(
    output: &mut Output,
    assessment: &Assessment,
    detail_rows: Vec<(&str, String)>,
) -> CommandResult {
    print_rows(output, vec![("verdict", assessment.headline())], assessment, detail_rows)
}

/// Like [`print_assessment`], with `news` and a numbered row for each of the open `findings` below the verdict.
#[cfg(feature = "server")]
pub fn print_with_findings(
    output: &mut Output,
    assessment: &Assessment,
    news: Option<String>,
    findings: &[Finding],
) -> CommandResult {
    /// Limit of the rows of findings. The restore of a database is a finding for each collection.
    const FINDING_ROWS_MAX: usize = 100;

    let (listed, others) = findings.split_at(findings.len().min(FINDING_ROWS_MAX));
    let labels: Vec<String> = listed.iter().map(|it| format!("finding {}", it.number)).collect();
    let mut rows = vec![("verdict", assessment.headline())];
    rows.extend(news.map(|it| ("new", it)));
    for (label, finding) in labels.iter().zip(listed) {
        // A collection that is still missing also prevents a success.
        let is_required = assessment
            .requirements
            .iter()
            .any(|it| it.is_warning && it.is_required && it.text == finding.text);
        let weight = if is_required { "not proven" } else { finding.severity.label() };
        let age = match finding.seen_at.get(.."2026-03-01".len()) {
            _ if finding.is_new => "new".to_owned(),
            Some(day) => format!("seen on {day}"),
            None => "seen earlier".to_owned(),
        };
        rows.push((label, format!("{weight}: {} ({age})", finding.text)));
    }
    if !others.is_empty() {
        let text = format!("and {} more, which `blockdb verify --report FILE` lists", others.len());
        rows.push(("findings", text));
    }
    let sentences: std::collections::BTreeSet<&str> = findings.iter().map(|it| &*it.text).collect();
    let mut rest = assessment.clone();
    rest.requirements.retain(|it| !sentences.contains(&*it.text));
    print_rows(output, rows, &rest, Vec::new())
}

/// Prints `first_rows`, a line for each topic of `assessment`, `detail_rows`, and the footnote.
fn print_rows(
    output: &mut Output,
    first_rows: Vec<(&str, String)>,
    assessment: &Assessment,
    detail_rows: Vec<(&str, String)>,
) -> CommandResult {
    if output.is_json() {
        return Ok(());
    }
    let lines = assessment.lines();
    let mut rows = first_rows;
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
    assessment.to_result().map_err(CommandFailure::AlarmWithAdvice)?;
    Ok(flush_result?)
}
