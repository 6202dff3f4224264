//! What an import prints at its end: the result, or the description of a dry run.

use blockdb_transfer::{ImportPreview, ImportReport};
use serde_json::json;

use super::{ImportCommand, OnExistingArg};
use crate::output::{Output, print_note};

/// Maximum number of characters of a document on a terminal.
const DOCUMENT_CHARS_MAX: usize = 400;

impl ImportCommand {
    /// Prints the result. It has only the numbers that the options can change.
    pub(super) fn print_report(
        &self,
        output: &mut Output,
        report: &ImportReport,
        seconds: f64,
    ) -> std::io::Result<()> {
        let ImportReport {
            read,
            left_out,
            inserted,
            revised,
            unchanged,
            ended,
            rejected,
            rounded,
            ..
        } = *report;
        let shows_comparison_counts =
            unchanged > 0 || self.on_existing.is_some_and(|it| it != OnExistingArg::Reject);
        if output.is_json() {
            let mut summary =
                json!({ "inserted": inserted, "rejected": rejected, "seconds": seconds });
            summary["read"] = read.into();
            summary["left_out"] = left_out.into();
            if shows_comparison_counts {
                summary["revised"] = revised.into();
                summary["unchanged"] = unchanged.into();
            }
            if self.mark_missing {
                summary["ended"] = ended.into();
            }
            if self.round_decimals || rounded > 0 {
                summary["rounded"] = rounded.into();
            }
            return output.write_object(&summary);
        }
        let text_if = |is_shown: bool, text: String| if is_shown { text } else { String::new() };
        let comparison_text =
            text_if(shows_comparison_counts, format!("revised {revised}, unchanged {unchanged}, "));
        let soft_deleted_text = text_if(self.mark_missing, format!("ended {ended}, "));
        let rounded =
            text_if(self.round_decimals || rounded > 0, format!("rounded {rounded} decimals, "));
        let left_out_text = text_if(left_out > 0, format!("left out {left_out} of {read} rows, "));
        let summary_line = format!(
            "inserted {inserted}, {comparison_text}{soft_deleted_text}rejected {rejected}, {left_out_text}{rounded}in {seconds:.1} s"
        );
        // With --acks, stdout contains only line numbers.
        if self.acks {
            print_note(output.format(), &summary_line)
        } else {
            output.write_line(&summary_line)?
        }
        Ok(())
    }
}

/// Prints the description of a dry run.
pub fn print_preview(preview: &ImportPreview, output: &mut Output) -> std::io::Result<()> {
    if output.is_json() {
        let mut summary = json!(preview);
        if let Some(fields) = summary.as_object_mut() {
            // Errors and notes were printed on stderr.
            fields.retain(|name, value| match name.as_str() {
                "errors" | "notes" => false,
                "left_out" => *value != 0,
                "ended" => !value.is_null(),
                _ => true,
            });
        }
        return output.write_object(&summary);
    }
    let keys = match (&preview.key_field, preview.has_keys) {
        (Some(field), _) => format!("field {field}"),
        (None, true) => "in the input".to_owned(),
        (None, false) => "created by the database".to_owned(),
    };
    let pair = |name: &str, value: String| vec![name.to_owned(), value];
    let mut rows = vec![
        pair("documents", preview.documents.to_string()),
        pair("rejected", preview.rejected.to_string()),
        pair("format", preview.formats.join(", ")),
        pair("keys", keys),
        pair("repeated keys", preview.repeated_keys.to_string()),
    ];
    rows.extend((preview.left_out > 0).then(|| pair("left out", preview.left_out.to_string())));
    rows.extend(preview.ended.map(|ended| pair("would end", ended.to_string())));
    output.write_rows(&[], rows)?;
    output.write_line("")?;

    let fields = preview.fields.iter().map(|field| {
        let types = field.types.iter().map(|(name, count)| match field.types.len() {
            1 => (*name).to_owned(),
            _ => format!("{name} {count}"),
        });
        let types: Vec<String> = types.collect();
        vec![field.name.clone(), types.join(", "), field.documents.to_string()]
    });
    output.write_rows(&["field", "type", "documents"], fields.collect())?;
    if preview.has_more_fields {
        output.write_line(&format!("… and more than {} fields", preview.fields.len()))?;
    }
    output.write_line("")?;

    let is_terminal = output.is_terminal();
    let sample_rows = preview.first.iter().map(|record| {
        let mut text = record.document.to_json();
        if is_terminal && let Some((end, _)) = text.char_indices().nth(DOCUMENT_CHARS_MAX) {
            text.truncate(end);
            text.push('…');
        }
        vec![record.key.clone().unwrap_or_default(), text]
    });
    output.write_rows(&["key", "document"], sample_rows.collect())
}
