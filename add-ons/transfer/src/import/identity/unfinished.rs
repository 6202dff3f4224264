//! Finds the unfinished import that a file continues, although the journal does not have its hash. The file was corrected or
//! has grown, or it belongs to a set of files that has changed. It still begins like the records of that import.

use std::collections::HashMap;

use blockdb::{Collection, Result};

use super::fingerprint::Fingerprinter;
use super::journal::JournalFileEntry;
use crate::import::parse::ImportItem;
use crate::import::state_file::generated_keys::KeyGenerator;

/// Number of records by which a file is recognised.
const COMPARED_RECORDS: usize = 100;
/// Number of lines by which corrections can have moved these records.
const LINE_SHIFT_MAX: u64 = 10;
/// Number of files by which a set is recognised, in addition to its last one.
const SAMPLED_FILES: usize = 16;
/// A file with a new name is compared with so many unfinished imports.
const RENAME_CANDIDATES_MAX: usize = 4;

/// The first records of a file.
struct FileBeginning {
    fingerprints: Vec<u128>,
    last_position: u64,
}

/// An unfinished import, which one file or set of files can continue.
struct Candidate<'e> {
    entry: &'e JournalFileEntry,
    /// `None` until they are needed.
    beginnings: Option<Vec<FileBeginning>>,
    has_several_files: bool,
}

/// An unfinished import that is continued.
pub struct ContinuedImport {
    /// The keys of all its attempts.
    pub keys: Vec<KeyGenerator>,
    /// Whether it has stored several files. It is then unknown which of the present files it has read.
    pub has_several_files: bool,
}

/// The unfinished imports that no file has continued so far, the newest first.
pub struct UnfinishedImports<'e> {
    collection: &'e Collection,
    fingerprinter: &'e Fingerprinter,
    candidates: Vec<Candidate<'e>>,
    /// Whether the input is one file, which can have been renamed.
    is_single_file: bool,
}

impl<'e> UnfinishedImports<'e> {
    pub fn new(
        collection: &'e Collection,
        fingerprinter: &'e Fingerprinter,
        entries: impl Iterator<Item = &'e JournalFileEntry>,
        is_single_file: bool,
    ) -> Self {
        let candidate = |entry| Candidate { entry, beginnings: None, has_several_files: false };
        let candidates = entries.map(candidate).collect();
        UnfinishedImports { collection, fingerprinter, candidates, is_single_file }
    }

    /// The import that a file continues. `name` is the hash of its name.
    pub fn take_for_file<I: Iterator<Item = ImportItem>>(
        &mut self,
        name: &str,
        read_items: impl Fn() -> I,
    ) -> Result<Option<ContinuedImport>> {
        let Self { collection, fingerprinter, .. } = *self;
        let mut first_rows = None;
        for (age, candidate) in self.candidates.iter_mut().enumerate() {
            let has_same_name = candidate.entry.name == name;
            let is_recent = age < RENAME_CANDIDATES_MAX;
            if !has_same_name && !is_recent && !candidate.entry.keys.is_for_several_files() {
                continue;
            }
            candidate.read_beginnings(collection, fingerprinter)?;
            if !has_same_name && !self.is_single_file && !candidate.has_several_files {
                continue;
            }
            let rows = match &first_rows {
                Some(rows) => rows,
                None => {
                    let row = |item: ImportItem| {
                        Ok((item.stable_position, fingerprint(fingerprinter, &item.document)?))
                    };
                    let rows = read_items().take(3 * COMPARED_RECORDS).map(row);
                    &*first_rows.insert(rows.collect::<Result<Vec<_>>>()?)
                }
            };
            if candidate.beginnings.iter().flatten().any(|it| it.matches(rows, has_same_name)) {
                let Candidate { entry, has_several_files, .. } = self.candidates.remove(age);
                let keys = [&entry.earlier[..], &[entry.keys]].concat();
                return Ok(Some(ContinuedImport { keys, has_several_files }));
            }
        }
        Ok(None)
    }
}

fn fingerprint(fingerprinter: &Fingerprinter, document: &blockdb::Document) -> Result<u128> {
    Ok(fingerprinter
        .of_row(document, None, fingerprinter.changes.log_size_at_last_change > 0)?
        .values)
}

impl Candidate<'_> {
    /// Reads the beginnings of some files that the first and the last attempt have stored.
    fn read_beginnings(
        &mut self,
        collection: &Collection,
        fingerprinter: &Fingerprinter,
    ) -> Result<()> {
        if self.beginnings.is_some() {
            return Ok(());
        }
        let beginnings = self.beginnings.insert(Vec::new());
        for keys in self.entry.earlier.first().into_iter().chain([&self.entry.keys]) {
            let last = keys.records(collection, 0, true)?.next().transpose()?;
            let Some((last_file, _)) = last.and_then(|it| keys.locate(&it.key)) else { continue };
            self.has_several_files |= last_file > 0;
            let files = (0..last_file).step_by(last_file.div_ceil(SAMPLED_FILES).max(1));
            for file in files.chain([last_file]) {
                let mut beginning = FileBeginning { fingerprints: Vec::new(), last_position: 0 };
                for record in keys.records(collection, file, false)?.take(COMPARED_RECORDS) {
                    let record = record?;
                    let place = keys.locate(&record.key).filter(|it| it.0 == file);
                    let Some((_, position)) = place else { break };
                    beginning.fingerprints.push(fingerprint(fingerprinter, &record.document)?);
                    beginning.last_position = position;
                }
                beginnings.push(beginning);
            }
        }
        Ok(())
    }
}

impl FileBeginning {
    /// Whether the first `rows` of a file, with their positions, have these records. Under the same name, half are enough.
    fn matches(&self, rows: &[(u64, u128)], has_same_name: bool) -> bool {
        let shift_max = if has_same_name { COMPARED_RECORDS as u64 } else { LINE_SHIFT_MAX };
        let mut row_counts = HashMap::<u128, u32>::new();
        for (_, fingerprint) in rows.iter().take_while(|it| it.0 <= self.last_position + shift_max)
        {
            *row_counts.entry(*fingerprint).or_default() += 1;
        }
        let mut found_count = 0;
        for fingerprint in &self.fingerprints {
            if let Some(count @ 1..) = row_counts.get_mut(fingerprint) {
                *count -= 1;
                found_count += 1;
            }
        }
        let count = self.fingerprints.len();
        count > 0 && (found_count == count || (has_same_name && found_count * 2 >= count))
    }
}
