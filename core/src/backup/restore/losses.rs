//! What a restore could not bring back. It creates the database with all that is intact, and then fails with this
//! list, so that the caller does not take the result for complete.

use std::path::Path;

use crate::error::{Code, Error, Result};
use crate::proof::Positions;
use crate::shard::repair::rebuild::RepairedCollection;

/// An error names at most so many ranges of a collection.
const LISTED_RANGES_MAX: usize = 8;

/// The losses of one restore.
#[derive(Debug, Default)]
pub(super) struct RestoreLosses {
    /// The first damage.
    first_error: Option<Error>,
    /// What is missing because of damage.
    damage_descriptions: Vec<String>,
    /// Whether a collection has lost records between intact ones.
    has_holes: bool,
    /// The documents that were erased after the state of the backup.
    erasure_descriptions: Vec<String>,
}

impl RestoreLosses {
    /// Records the damage of a collection that is restored with holes.
    pub fn add_holes(&mut self, cause: Error) {
        self.has_holes = true;
        self.first_error.get_or_insert(cause);
    }

    /// Whether the first opening has to accept unreadable leaves.
    pub fn has_holes(&self) -> bool {
        self.has_holes
    }

    /// Records the leaves that the first opening could not read.
    pub fn add_unreadable(&mut self, repaired: &RepairedCollection) {
        let lost_seqs = Positions::from_runs(
            repaired
                .lost
                .iter()
                .filter(|it| it.leaves > 0)
                .map(|it| (it.first_seq, it.first_seq + it.leaves - 1)),
        );
        let mut ranges: Vec<String> = lost_seqs
            .runs()
            .iter()
            .take(LISTED_RANGES_MAX)
            .map(|(first, last)| format!("{first} to {last}"))
            .collect();
        ranges.extend((lost_seqs.runs().len() > LISTED_RANGES_MAX).then(|| "others".to_owned()));
        if !ranges.is_empty() {
            self.damage_descriptions.push(format!(
                "the records of {:?} with the sequence numbers {}",
                repaired.name,
                ranges.join(", ")
            ));
        }
    }

    /// Records that the collection `name` ends with `end_seq`, because of `cause`.
    pub fn add_truncation(&mut self, name: &str, end_seq: u64, cause: Error) {
        self.first_error.get_or_insert(cause);
        self.damage_descriptions.push(match end_seq {
            0 => format!("the collection {name:?}"),
            _ => format!("all records of {name:?} from the sequence number {end_seq} on"),
        });
    }

    /// Records that the documents of `record_count` records were erased after the state of the backup.
    pub fn add_erased(&mut self, name: &str, record_count: u64) {
        if record_count > 0 {
            self.erasure_descriptions
                .push(format!("the documents of {record_count} records of {name:?}"));
        }
    }

    /// Returns the error for the restore into `dir`, if something is missing. With `accepts_erased`, erased documents
    /// are only returned.
    pub fn finish(self, dir: &Path, accepts_erased: bool) -> Result<Option<String>> {
        let erased_description = (!self.erasure_descriptions.is_empty()).then(|| {
            format!(
                "{}, which were erased after the backup or have expired",
                self.erasure_descriptions.join(" and ")
            )
        });
        if self.first_error.is_none() && (accepts_erased || erased_description.is_none()) {
            return Ok(erased_description);
        }
        let missing_parts: Vec<String> =
            self.damage_descriptions.into_iter().chain(erased_description).collect();
        let success_text =
            format!("the database in {} was restored and can be used", dir.display());
        let summary = format!("{success_text}, but it lacks {}", missing_parts.join("; "));
        Err(match self.first_error {
            None => Error::new(Code::PreconditionFailed, summary).note("--partial accepts this"),
            // The opening can correct a single byte.
            Some(cause) if missing_parts.is_empty() => cause.note(format!(
                "{success_text}, and all its records could be read. Check it with `blockdb verify`, and back up to a new destination"
            )),
            Some(cause) if self.has_holes => cause.note(summary).note(
                "a key whose last revision is lost shows an earlier one. A database with such holes cannot be backed up, so use `export \
                 --skip-damaged`, and import its records into a new database",
            ),
            Some(cause) => cause.note(summary),
        })
    }
}
