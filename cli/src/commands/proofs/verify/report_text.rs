//! The lines that `verify` prints around its verdict.

use blockdb::proof::CheckStatus;
use blockdb::{ErasedBy, Fault, VerifyReport};
use indicatif::{HumanBytes, HumanCount};

use crate::output::{Output, escape_control_chars};

const HEADINGS: [&str; 7] =
    ["collection", "blocks", "entries", "signed", "records", "bytes", "root"];

pub fn print_collections(output: &mut Output, report: &VerifyReport) -> std::io::Result<()> {
    output.write_list(&report.collections, &HEADINGS, |collection| {
        vec![
            match &*collection.status {
                "live" => collection.name.clone(),
                status => format!("{} ({status})", collection.name),
            },
            collection.blocks.to_string(),
            collection.leaves.to_string(),
            collection.signed_size.map_or_else(|| "-".to_owned(), |size| size.to_string()),
            collection.records.to_string(),
            collection.bytes.to_string(),
            collection.root.clone(),
        ]
    })
}

pub fn print_faults(output: &mut Output, report: &VerifyReport) -> std::io::Result<()> {
    for fault in &report.faults {
        output.write_line(&format!("fault: {}", describe_fault(fault)))?;
    }
    Ok(())
}

pub fn print_removals(output: &mut Output, report: &VerifyReport) -> std::io::Result<()> {
    for collection in &report.collections {
        for removal in &collection.removals.0 {
            output.write_line(&escape_control_chars(&format!(
                "removed: {}: {removal}",
                collection.name
            )))?;
        }
    }
    Ok(())
}

/// Prints the erasure of the expected record, and what was not checked.
pub fn print_remarks(output: &mut Output, report: &VerifyReport) -> std::io::Result<()> {
    if let Some(ErasedBy { seq, time, reason }) = &report.erased_by {
        let reason = escape_control_chars(reason);
        output.write_line(&format!(
            "erased: the record of the receipt, at {time}, at seq {seq}, because of: {reason}"
        ))?;
    }
    for skipped_item in &report.not_checked {
        output.write_line(&format!("not checked: {}", escape_control_chars(skipped_item)))?;
    }
    Ok(())
}

/// The last line of the report. It counts reserved collections separately. `is_server_claim` is true if only the
/// server has read the data.
pub fn summary_line(report: &VerifyReport, is_server_claim: bool) -> String {
    let (reserved_collections, user_collections): (Vec<_>, Vec<_>) =
        report.collections.iter().partition(|it| it.name.starts_with('_'));
    let pluralize = |count: u64, noun: &str| {
        format!("{} {noun}{}", HumanCount(count), if count == 1 { "" } else { "s" })
    };
    let label = match report.assessment.standing() {
        CheckStatus::Proven | CheckStatus::Claimed => "clean",
        CheckStatus::Failed => "NOT CLEAN",
        _ if report.interrupted.is_some() => "INTERRUPTED",
        _ if report.not_compared.is_some() => "NOT COMPARED",
        _ => "NOT PROVEN",
    };
    let system_records_text = match reserved_collections.iter().map(|it| it.records).sum() {
        0 => String::new(),
        count => format!(" and {}", pluralize(count, "system record")),
    };
    let removed_records_text = match user_collections
        .iter()
        .fold(0, |sum: u64, it| sum.saturating_add(it.removals.records()))
    {
        0 => String::new(),
        count => format!(", {} without a document", HumanCount(count)),
    };
    format!(
        "{label}: {}{} ({}) in {}{system_records_text} re-hashed in {:.2} s, {} records/s{removed_records_text}, {}",
        if is_server_claim { "by the server's own word, " } else { "" },
        pluralize(user_collections.iter().map(|it| it.records).sum(), "record"),
        HumanBytes(user_collections.iter().map(|it| it.bytes).sum()),
        pluralize(user_collections.len() as u64, "collection"),
        report.seconds,
        HumanCount(report.records_per_second as u64),
        match report.faults.len() {
            0 if report.assessment.standing() == CheckStatus::Failed =>
                match report.assessment.deciding().map(|it| &*it.topic) {
                    Some("rules") => "but a rule was broken".to_owned(),
                    Some("records") => "but an earlier check has found changed data".to_owned(),
                    _ => "but signed checkpoints contradict them".to_owned(),
                },
            0 if report.assessment.standing() == CheckStatus::Open
                && report.interrupted.is_none()
                && report.not_compared.is_none() =>
                "but a required proof is missing".to_owned(),
            0 => "no fault".to_owned(),
            count => pluralize(count as u64, "fault"),
        }
    )
}

/// Describes a fault in one line: the location, then the problem.
pub fn describe_fault(fault: &Fault) -> String {
    let mut location = fault.file.display().to_string();
    if let Some(offset) = fault.offset {
        location += &format!(" at byte {offset}");
    }
    if let Some(collection) = &fault.collection {
        location += &format!(", collection {collection:?}");
    }
    if let Some(block) = fault.block {
        location += &format!(", block {block}");
    }
    if let Some(seq) = fault.seq {
        location += &format!(", seq {seq}");
    }
    escape_control_chars(&format!("{location}: {}", fault.what))
}
