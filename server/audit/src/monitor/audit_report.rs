//! The dated report of a verification, for the audit file: one page in HTML, without scripts, that prints well.

use std::sync::Arc;

use blockdb::proof::{CheckStatus, KeyKind, LeafKind, Positions, RemovalKind};
use blockdb::unstable::checker::{ErasureEntry, RetentionEventKind, SignedLog};
use blockdb::{Db, Result, Trust};
use quick_xml::escape::partial_escape;

use super::journal::{Finding, FindingAcceptance, FindingKind, Journal, Severity};
use super::{Audit, AuditorFolder};

const STYLE: &str = include_str!("audit_report.css");
/// Limit of the records whose keys are listed for one erasure.
const ERASED_KEYS_MAX: usize = 100;
/// A cell up to this length is not broken inside a word.
const SHORT_CELL_CHARS_MAX: usize = 24;

impl AuditorFolder {
    /// The report of `audit`: its verdict, what was checked, all findings with their acceptance, the erasures, and the
    /// checks so far. It reads the keys of erased records from the database.
    pub fn report_page(&self, audit: &Audit) -> Result<String> {
        let journal = Journal::read(&self.path)?;
        let assessment = &audit.report.assessment;
        let title = format!("Audit report of {}", format_time(&audit.time.to_string()));
        let class = match assessment.standing() {
            CheckStatus::Failed => "failed",
            _ if assessment.is_green() => "proven",
            _ => "warning",
        };
        let mut page = format!(
            "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width\">\n\
             <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
             <title>{title}</title>\n<style>\n{STYLE}</style>\n<h1>{title}</h1>\n\
             <p class=\"verdict {class}\">Verdict: {}</p>\n",
            partial_escape(assessment.headline())
        );
        page += &table(&[], self.summary_rows(audit)?);

        let finding_headings = ["No.", "First seen", "Weight", "Finding"];
        page += &section(
            "Open findings",
            &finding_headings,
            audit.findings.iter().map(finding_row).collect(),
        );
        let accepted = journal.findings().iter().filter_map(|finding| {
            Some(
                [finding_row(finding), vec![describe_acceptance(finding.accepted.as_ref()?)]]
                    .concat(),
            )
        });
        let accepted_headings = [&finding_headings[..], &["Accepted"]].concat();
        page += &section("Accepted findings", &accepted_headings, accepted.collect());
        page += &section(
            "What was checked",
            &["Collection", "Records", "Root hash"],
            collection_rows(audit),
        );
        page += &self.removal_sections(audit)?;
        let notes = journal
            .findings()
            .iter()
            .filter(|it| it.severity == Severity::Note && !is_in_table(it, audit));
        page += &section("Notes", &finding_headings, notes.map(finding_row).collect());
        let checks = journal.checks().iter().rev().map(|it| {
            let verdict = it.verdict.replace("the warning below", "a warning");
            vec![format_time(&it.time), it.command.label().to_owned(), it.scope.clone(), verdict]
        });
        page +=
            &section("Checks so far", &["Time", "Command", "Checked", "Verdict"], checks.collect());
        Ok(page + "</html>\n")
    }

    /// The database, the trusted keys, and the lines of the verdict that are not findings.
    fn summary_rows(&self, audit: &Audit) -> Result<Vec<Vec<String>>> {
        let mut rows = vec![vec!["database".to_owned(), audit.address.clone()]];
        for key in self.settings.trusted_keys()?.iter() {
            let role = if key.kind() == KeyKind::Witness { "witness key" } else { "verifier key" };
            rows.push(vec![
                role.to_owned(),
                format!("{}+{}", key.name(), key_id(&key.to_string())),
            ]);
        }
        if self.settings.trusted_keys()?.witnesses_min() == 0 {
            let limit = "none is required, so records that were added and lost between two checks go unnoticed";
            rows.push(vec!["witnesses".to_owned(), limit.to_owned()]);
        }
        let mut assessment = audit.report.assessment.clone();
        let findings = || audit.findings.iter().chain(&audit.new_notes);
        assessment.requirements.retain(|line| findings().all(|it| it.text != line.text));
        let lines = assessment.lines().into_iter();
        rows.extend(lines.map(|it| vec![it.topic, format!("{}: {}", it.rank.label(), it.text)]));
        rows.extend(
            audit.report.not_checked.iter().map(|it| vec!["not checked".to_owned(), it.clone()]),
        );
        rows.push(vec!["program".to_owned(), format!("BlockDB {}", env!("CARGO_PKG_VERSION"))]);
        Ok(rows)
    }

    /// The tables of the erasures, of those that wait, and of the expiries and purges.
    fn removal_sections(&self, audit: &Audit) -> Result<String> {
        let Ok(db) = &audit.database else {
            return Ok(
                "<h2>Erasures</h2>\n<p>Unknown, because the database could not be read.</p>\n"
                    .to_owned(),
            );
        };
        let keys = self.settings.trusted_keys()?.without_requirements().into_owned();
        let db = db.trusting(Arc::new(Trust::new(keys, None)?));
        let mut erasures = Vec::new();
        let mut requests = Vec::new();
        for (name, event) in &audit.report.events {
            match &event.kind {
                RetentionEventKind::Erasure(entry) => erasures.push(erasure_row(&db, name, entry)),
                RetentionEventKind::PostponedErasure(entry) => {
                    requests.push(erasure_row(&db, name, entry))
                }
                _ => {}
            }
        }
        erasures.sort();
        let mut others = Vec::new();
        for collection in &audit.report.collections {
            let removals = collection.removals.0.iter().filter(|it| it.kind != RemovalKind::Erased);
            others.extend(removals.map(|it| vec![collection.name.clone(), it.to_string()]));
        }

        let headings = ["Time", "Collection", "Records", "Keys", "User", "Reason"];
        let mut html = section("Erasures", &headings, erasures);
        if !audit.report.faults.is_empty() || audit.report.interrupted.is_some() {
            html += "<p>Not all collections could be read, so this table can be incomplete.</p>\n";
        }
        html += &section("Erasures that wait for the end of a rule or a hold", &headings, requests);
        Ok(html + &section("Expiries and purges", &["Collection", "Removal"], others))
    }
}

/// Whether the table of erasures has this note. It lacks an erasure that a restore has undone.
fn is_in_table(note: &Finding, audit: &Audit) -> bool {
    note.kind == FindingKind::Erasure
        && audit.report.events.iter().any(|(name, event)| {
            matches!(event.kind, RetentionEventKind::Erasure(_))
                && event.id == note.id
                && name == note.collection()
        })
}

fn finding_row(finding: &Finding) -> Vec<String> {
    let seen = match finding.seen_by {
        Some(command) => format!("{} by {}", format_time(&finding.seen_at), command.label()),
        None => "by an earlier version".to_owned(),
    };
    vec![
        finding.number.to_string(),
        seen,
        finding.severity.label().to_owned(),
        finding.text.clone(),
    ]
}

fn describe_acceptance(FindingAcceptance { time, auditor, reason }: &FindingAcceptance) -> String {
    let mut text =
        time.as_deref().map_or_else(|| "with an earlier version".to_owned(), format_time);
    text.extend(auditor.iter().map(|it| format!(" by {it}")));
    text.extend(reason.iter().map(|it| format!(": {it}")));
    text
}

fn collection_rows(audit: &Audit) -> Vec<Vec<String>> {
    let collections = audit.report.collections.iter();
    let rows = collections.map(|it| {
        let name = if it.status == "live" {
            it.name.clone()
        } else {
            format!("{} ({})", it.name, it.status)
        };
        vec![name, it.records.to_string(), it.root.clone()]
    });
    rows.collect()
}

fn erasure_row(
    db: &Db,
    name: &str,
    ErasureEntry { time, actor, erasure }: &ErasureEntry,
) -> Vec<String> {
    let keys = describe_keys(db, name, &erasure.positions, erasure.records)
        .unwrap_or_else(|error| format!("unknown: {}", error.detail()));
    vec![
        format_time(&time.to_string()),
        name.to_owned(),
        erasure.records.to_string(),
        keys,
        actor.clone().unwrap_or_else(|| "not authenticated".to_owned()),
        erasure.reason.clone(),
    ]
}

/// Lists the keys of the first records at `positions`. A personal key is erased with its record.
fn describe_keys(db: &Db, name: &str, positions: &Positions, record_count: u64) -> Result<String> {
    let log = SignedLog::fetch(db, name)?;
    let mut keys = Vec::new();
    let mut listed_count = 0;
    let listed: Positions = positions.iter().take(ERASED_KEYS_MAX).collect();
    for (first, last) in listed.runs() {
        log.visit_leaves(*first..last + 1, &mut |leaves| {
            for record in leaves.iter().filter(|it| it.kind == LeafKind::Record) {
                listed_count += 1;
                let key = record.key.as_deref().map(|it| String::from_utf8_lossy(it).into_owned());
                let key = key.unwrap_or_else(|| format!("(personal key at seq {})", record.seq));
                if !keys.contains(&key) {
                    keys.push(key);
                }
            }
            Ok(())
        })?;
    }
    if record_count > listed_count {
        keys.push(format!("and those of {} more records", record_count - listed_count));
    }
    Ok(keys.join(", "))
}

/// The second field of a verifier key, by which people compare keys.
fn key_id(key_line: &str) -> &str {
    key_line.split('+').nth(1).unwrap_or_default()
}

/// Shortens a time in RFC 3339 and UTC to `2026-03-01 10:00:00 UTC`.
fn format_time(time: &str) -> String {
    match time.get(..19) {
        Some(seconds) => format!("{} UTC", seconds.replace('T', " ")),
        None => time.to_owned(),
    }
}

fn section(title: &str, headings: &[&str], rows: Vec<Vec<String>>) -> String {
    let content = if rows.is_empty() { "<p>None.</p>\n".to_owned() } else { table(headings, rows) };
    format!("<h2>{title}</h2>\n{content}")
}

fn table(headings: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut html = "<table>\n".to_owned();
    if !headings.is_empty() {
        html += &format!("<thead><tr><th>{}</thead>\n", headings.join("<th>"));
    }
    for row in rows {
        html += "<tr>";
        for cell in row {
            let is_short = cell.split(' ').all(|word| word.chars().count() <= SHORT_CELL_CHARS_MAX);
            html += if is_short { "<td class=\"short\">" } else { "<td>" };
            html += &partial_escape(&cell);
        }
        html += "\n";
    }
    html + "</table>\n"
}
