//! Continues the import of files whose rows have no keys. The *journal* is the list of such files in the
//! collection's import profile. Before the first row is stored, it gets an entry with a hash of the file and
//! the source of its keys. The key of a row follows from its place in the file. So the records themselves
//! show which rows are stored, even after a crash. The entry is complete when an import has ended without
//! rejecting anything.

use std::collections::HashSet;
use std::io::{BufRead, BufReader};
use std::path::Path;

use blockdb::{Code, Collection, Error, LogBound, Result};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::KeyedHasher;
use super::corrected::EarlierVersionRows;
use crate::event_time::lenient_parser::DateOrder;
use crate::files;
use crate::import::decision::{FileLookahead, ImportDecision};
use crate::import::parse::{ImportBatch, ImportItem};
use crate::import::run::ImportRequest;
use crate::import::state_file::generated_keys::{FILE_PREFIX_CHARS, KeyGenerator};
use crate::import_profile::Profile;
use crate::observer::MessageSink;
use crate::option_names::{ON_EXISTING_OPTION, TIME_FORMAT, format_configure_call};

/// More files of one import share one entry, because each change of the profile stores all entries.
const FILES_MAX: usize = 200;
/// The entries of earlier imports that are kept.
const COMPLETE_ENTRIES_MAX: usize = 16;
const UNFINISHED_ENTRIES_MAX: usize = 256;
/// A file with a new name is compared with so many unfinished imports.
const RENAME_CANDIDATES_MAX: usize = 4;
/// Number of files that notes name.
const NAMED_FILES_MAX: usize = 5;
const LOOKUP_BATCH_KEYS: usize = 1000;
const READ_BUFFER_BYTES: usize = 1 << 20;

/// A file in the profile of a collection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JournalFileEntry {
    /// Keyed hashes of its bytes, and of its name.
    hash: String,
    name: String,
    keys: KeyGenerator,
    /// The keys of its versions before it was corrected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<KeyGenerator>,
    is_complete: bool,
    /// The notation in which its dates were read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time_format: Option<String>,
}

/// A file of this import.
struct JournalFile {
    key_generator: KeyGenerator,
    /// Whether records with these keys can exist.
    is_continued: bool,
    /// Whether each row is stored or erased, and must not be stored again.
    is_skipped: bool,
    /// The keys of all earlier imports of the same bytes.
    earlier_import_key_generators: Vec<KeyGenerator>,
    earlier_versions: Vec<EarlierVersionRows>,
}

/// The files of an import whose rows have no keys.
pub struct ImportJournal {
    collection: Collection,
    entries: Vec<JournalFileEntry>,
    files: Vec<JournalFile>,
    /// The erased keys of earlier imports of these files.
    erased_keys: HashSet<String>,
    messages: MessageSink,
    assigns_keys: bool,
}

/// A hash of the bytes of a file. Returns `None` if it cannot be read, which the import itself reports.
fn checksum(path: &Path) -> Option<u64> {
    let mut file = BufReader::with_capacity(READ_BUFFER_BYTES, files::open(path).ok()?);
    let mut hash = Xxh3::new();
    while let bytes @ [_, ..] = file.fill_buf().ok()? {
        hash.update(bytes);
        let length = bytes.len();
        file.consume(length);
    }
    Some(hash.digest())
}

impl ImportJournal {
    /// Compares the files with the profile. Unless the journal `assigns_keys`, rows are compared, and the journal only leaves out
    /// complete files and erased rows. Nothing is written.
    pub fn open(
        collection: &Collection,
        request: &ImportRequest,
        decision: &ImportDecision,
        lookahead: &FileLookahead,
        assigns_keys: bool,
    ) -> Result<Self> {
        let ImportRequest { stored_import_profile: stored, messages, options, .. } = request;
        // A table has an `end` only if its file has several. The line of its header then tells it from the others.
        let section_header_line =
            decision.table.as_ref().filter(|it| it.end.is_some()).and_then(|it| it.header);
        let section_of_file = lookahead
            .records_path()
            .into_iter()
            .chain(section_header_line.map(|it| it.to_string()))
            .reduce(|sheet, line| format!("{sheet} {line}"));
        let hasher = KeyedHasher::new(&stored.secret);
        let known_entries = &stored.profile.files;
        let file_count = lookahead.paths.len();
        let files_per_entry = if file_count > FILES_MAX { file_count } else { 1 };
        let new_key_generator = KeyGenerator::new_for_file(0);
        let mut journal = ImportJournal {
            collection: collection.clone(),
            entries: Vec::new(),
            files: Vec::new(),
            erased_keys: HashSet::new(),
            messages: messages.clone(),
            assigns_keys,
        };
        let mut notes = Vec::new();
        for paths in lookahead.paths.chunks(files_per_entry) {
            // The documents of another list or table in the same file are other documents.
            let checksums: Vec<_> = paths.iter().map(|path| checksum(path)).collect();
            let mut entry = JournalFileEntry {
                hash: hasher.short_hash(
                    serde_json::json!([checksums, section_of_file]).to_string().as_bytes(),
                ),
                name: hasher
                    .short_hash(paths[0].file_name().unwrap_or_default().as_encoded_bytes()),
                keys: new_key_generator.for_later_file(journal.files.len()),
                earlier: Vec::new(),
                is_complete: false,
                time_format: options.time_format.clone().or(decision.date_format.clone()),
            };
            let same_hash_entries: Vec<&JournalFileEntry> =
                known_entries.iter().filter(|it| it.hash == entry.hash).collect();
            same_hash_entries.iter().try_for_each(|it| it.check_date_order(request, decision))?;
            let is_resumable = |it: &&JournalFileEntry| {
                assigns_keys
                    && !it.is_complete
                    && !journal.entries.iter().any(|own| own.replaces(it))
            };
            let continued = same_hash_entries.iter().copied().find(is_resumable);
            let display_name = if files_per_entry == 1 {
                paths[0].display().to_string()
            } else {
                "this set of files".to_owned()
            };
            if let Some(continued) = continued {
                entry = continued.clone();
            } else if !same_hash_entries.is_empty() {
                notes.push(format!(
                    "{display_name} was imported before, and is stored again; {} leaves out stored rows",
                    ON_EXISTING_OPTION.with_value("skip")
                ));
            } else if files_per_entry == 1 {
                let unfinished_entries =
                    known_entries.iter().rev().filter(is_resumable).enumerate();
                let likely_earlier_versions = unfinished_entries.filter(|(age, it)| {
                    it.name == entry.name || (file_count == 1 && *age < RENAME_CANDIDATES_MAX)
                });
                entry.earlier = journal.earlier_versions(
                    &entry,
                    likely_earlier_versions.map(|(_, it)| it).take(2 * RENAME_CANDIDATES_MAX),
                    || lookahead.first_items(&paths[0]),
                )?;
            }
            if continued.is_some() || !entry.earlier.is_empty() {
                notes.push(format!(
                    "the unfinished import of {display_name} is continued, so its stored rows are left out"
                ));
            }
            journal.files.extend(
                (0..paths.len()).map(|file_offset| JournalFile {
                    key_generator: entry.keys.for_later_file(file_offset),
                    is_continued: continued.is_some(),
                    is_skipped: !assigns_keys && same_hash_entries.iter().any(|it| it.is_complete),
                    earlier_import_key_generators: same_hash_entries
                        .iter()
                        .map(|it| it.keys.for_later_file(file_offset))
                        .collect(),
                    earlier_versions: Vec::new(),
                }),
            );
            journal.entries.push(entry);
        }
        if !notes.is_empty() {
            journal.load_earlier_imports()?;
        }
        if !assigns_keys {
            let is_new = |own: &JournalFileEntry| {
                !known_entries.iter().any(|it| it.is_complete && it.hash == own.hash)
            };
            journal.entries.retain(is_new);
            return Ok(journal);
        }
        notes.iter().take(NAMED_FILES_MAX).for_each(|note| messages.note(note));
        if notes.len() > NAMED_FILES_MAX {
            messages.note(&format!(
                "{} more files were imported before",
                notes.len() - NAMED_FILES_MAX
            ));
        }
        Ok(journal)
    }

    /// The keys of the unfinished import of which a file is the corrected version. Empty if there is none.
    fn earlier_versions<'e>(
        &self,
        file: &JournalFileEntry,
        unfinished: impl Iterator<Item = &'e JournalFileEntry>,
        read_first_items: impl Fn() -> Vec<ImportItem>,
    ) -> Result<Vec<KeyGenerator>> {
        let items = std::cell::LazyCell::new(read_first_items);
        for entry in unfinished {
            let keys = [&entry.earlier[..], &[entry.keys]].concat();
            match EarlierVersionRows::matches_file_start(
                &self.collection,
                keys[0],
                &items,
                entry.name == file.name,
            ) {
                Ok(true) => return Ok(keys),
                Ok(false) => {}
                Err(error) if error.code() == Code::PermissionDenied => {
                    self.note_missing_read_permission()
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Vec::new())
    }

    fn note_missing_read_permission(&self) {
        self.messages
            .note("without the permission to read, the input is not compared with earlier imports");
    }

    /// Reads what earlier imports of the files have left: erased keys, and the records of earlier versions.
    fn load_earlier_imports(&mut self) -> Result<()> {
        let earlier_import_keys =
            self.files.iter().flat_map(|file| &file.earlier_import_key_generators);
        let prefixes: HashSet<String> = earlier_import_keys
            .chain(self.entries.iter().flat_map(|it| &it.earlier))
            .map(KeyGenerator::prefix)
            .collect();
        // `LogBound::Open` means no bound, so all erased keys are returned.
        for key in self.collection.erased_keys(LogBound::Open) {
            match key {
                Err(error) if error.code() == Code::PermissionDenied => {
                    self.note_missing_read_permission()
                }
                key => self.erased_keys.extend(Some(key?).filter(|key| {
                    key.get(..FILE_PREFIX_CHARS).is_some_and(|it| prefixes.contains(it))
                })),
            }
        }
        for (file, entry) in self.files.iter_mut().zip(&self.entries) {
            let read = |keys: &KeyGenerator| {
                EarlierVersionRows::read(&self.collection, *keys, &self.erased_keys, usize::MAX)
            };
            file.earlier_versions = entry.earlier.iter().map(read).collect::<Result<_>>()?;
        }
        Ok(())
    }

    /// Puts the entries of this import into a profile, and removes the oldest others.
    pub fn update_profile(&self, profile: &mut Profile, is_complete: bool) {
        if !self.assigns_keys && !is_complete {
            return;
        }
        profile.files.retain(|it| !self.entries.iter().any(|own| own.replaces(it)));
        profile
            .files
            .extend(self.entries.iter().map(|it| JournalFileEntry { is_complete, ..it.clone() }));
        for (is_complete, limit) in [(true, COMPLETE_ENTRIES_MAX), (false, UNFINISHED_ENTRIES_MAX)]
        {
            let count = profile.files.iter().filter(|it| it.is_complete == is_complete).count();
            let oldest = profile.files.extract_if(.., |it| it.is_complete == is_complete);
            oldest.take(count.saturating_sub(limit)).for_each(drop);
        }
    }

    /// Whether [`ImportJournal::remove_stored`] can remove items.
    pub fn may_have_stored_rows(&self) -> bool {
        !self.erased_keys.is_empty()
            || self
                .files
                .iter()
                .any(|it| it.is_skipped || it.is_continued || !it.earlier_versions.is_empty())
    }

    /// Gives a key to each item without one.
    pub fn assign_keys(&self, batch: &mut ImportBatch) {
        for item in batch.items.iter_mut().filter(|item| item.key.is_none()) {
            item.key =
                Some(self.files[item.line.file_index].key_generator.row_key(item.stable_position));
        }
    }

    /// Removes the items that are stored already, or whose records were erased.
    pub fn remove_stored(&mut self, batch: &mut ImportBatch) -> Result<()> {
        let key = |item: &ImportItem| {
            self.files[item.line.file_index].key_generator.row_key(item.stable_position)
        };
        let keys_to_check: Vec<String> = batch
            .items
            .iter()
            .filter(|item| self.files[item.line.file_index].is_continued)
            .map(key)
            .collect();
        let mut is_stored_flags = Vec::new();
        for keys in keys_to_check.chunks(LOOKUP_BATCH_KEYS) {
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            is_stored_flags.extend(self.collection.get_many(&keys)?.iter().map(Option::is_some));
        }
        let mut is_stored_flags = is_stored_flags.into_iter();
        for item in std::mem::take(&mut batch.items) {
            let file = &mut self.files[item.line.file_index];
            let mut is_stored =
                file.is_skipped || (file.is_continued && is_stored_flags.next() == Some(true));
            for rows in &mut file.earlier_versions {
                is_stored = is_stored || rows.take_match(&item)?;
            }
            if is_stored {
                continue;
            }
            let is_erased = file
                .earlier_import_key_generators
                .iter()
                .any(|keys| self.erased_keys.contains(&keys.row_key(item.stable_position)))
                || file.earlier_versions.iter_mut().any(|rows| rows.take_erased(&item));
            match is_erased {
                true => self.messages.note("rows whose records were erased are left out"),
                false => batch.items.push(item),
            }
        }
        Ok(())
    }

    /// Reports records whose rows a correction has changed or removed.
    pub fn report_unmatched_records(&self) {
        let count: u64 = self
            .files
            .iter()
            .flat_map(|file| &file.earlier_versions)
            .map(EarlierVersionRows::unmatched_count)
            .sum();
        if count > 0 {
            self.messages.note(&format!("the corrected file has changed or removed {count} of the stored rows; their records remain"));
        }
    }
}

impl JournalFileEntry {
    /// Refuses to read the file with day and month exchanged, because this would not correct its records.
    fn check_date_order(&self, request: &ImportRequest, decision: &ImportDecision) -> Result<()> {
        let Some((earlier, requested)) =
            self.time_format.as_deref().zip(request.options.time_format.as_deref())
        else {
            return Ok(());
        };
        let is_exchanged = DateOrder::from_format(earlier)
            .zip(DateOrder::from_format(requested))
            .is_some_and(|(one, other)| one != other);
        if !is_exchanged || !decision.time_settings.is_empty() {
            return Ok(());
        }
        let advice = match &decision.date_field {
            Some(field) if decision.date_format.as_deref() == Some(earlier) => {
                let settings =
                    [("time_field", field.as_str().into()), ("time_format", requested.into())];
                format!(
                    "to correct all stored dates instead: {}",
                    format_configure_call(&request.collection_name, &settings)
                )
            }
            _ => format!(
                "if its records have the right times, leave {TIME_FORMAT} out; otherwise import all files into a new collection"
            ),
        };
        Err(Error::invalid(format!(
            "the file is stored with its dates read as {earlier}, and another import would double its rows; {advice}"
        )))
    }

    fn replaces(&self, other: &JournalFileEntry) -> bool {
        self.keys == other.keys || self.earlier.contains(&other.keys)
    }
}
