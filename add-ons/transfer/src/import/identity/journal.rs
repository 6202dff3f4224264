//! Recognises files whose rows have no keys. The *journal* is the list of such files in the collection's import profile. Before
//! the first row is stored, it gets an entry with a hash of the file and the source of its keys. The key of a row follows from
//! its place in the file. So the records themselves show which rows are stored, even after a crash and under other options.
//! The entry is complete when an import has ended without rejecting anything.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use blockdb::{Code, Collection, Error, Result};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::fingerprint::Fingerprinter;
use super::input_rows::InputRows;
use super::unfinished::UnfinishedImports;
use super::{KeyedHasher, LOOKUP_BATCH_KEYS, RowStatus};
use crate::event_time::lenient_parser::DateOrder;
use crate::files;
use crate::import::decision::ImportDecision;
use crate::import::parse::{ImportBatch, ImportItem};
use crate::import::run::ImportRequest;
use crate::import::state_file::generated_keys::KeyGenerator;
use crate::import_profile::Profile;
use crate::option_names::{TIME_FORMAT, format_configure_call};

/// More files of one import share one entry, because each change of the profile stores all entries.
const FILES_MAX: usize = 200;
/// The entries of earlier imports that are kept.
const COMPLETE_ENTRIES_MAX: usize = 16;
const UNFINISHED_ENTRIES_MAX: usize = 256;
/// Number of files that a set is taken to have, if version 0.2 has not recorded it.
const UNCOUNTED_FILES_MAX: usize = 1 << 16;
const READ_BUFFER_BYTES: usize = 1 << 20;

/// A file, or a set of files, in the profile of a collection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JournalFileEntry {
    /// Keyed hashes of its bytes, and of its name.
    hash: String,
    pub(super) name: String,
    pub(super) keys: KeyGenerator,
    /// The keys of the unfinished imports that it continues, although it has changed since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) earlier: Vec<KeyGenerator>,
    is_complete: bool,
    /// The notation in which its dates were read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time_format: Option<String>,
}

/// What an import does about the earlier imports of one of its files.
#[derive(Clone, Copy, PartialEq)]
pub enum FileStatus {
    /// There are none, or the file is stored again.
    Unrelated,
    /// The rows whose places have records are left out.
    SameBytes,
    /// The rows are compared with the records of an unfinished import.
    Changed,
    /// All rows are left out.
    Complete,
}

/// A file of this import.
pub struct JournalFile {
    pub status: FileStatus,
    /// Whether it also has rows under the keys of other versions.
    pub has_earlier_versions: bool,
    /// Whether an import of the same bytes was complete.
    pub was_complete: bool,
    /// Whether it continues an unfinished import of the same bytes. The records of equal files then do not count.
    pub is_resumed: bool,
    keys: KeyGenerator,
    /// The keys of the earlier imports of the same bytes.
    earlier_keys: Vec<KeyGenerator>,
    /// The keys of its other versions, unless it belongs to a set.
    version_keys: Vec<KeyGenerator>,
    checksum: Option<u64>,
}

/// The files of an import, and what the journal says about them.
pub struct ImportJournal<'r> {
    collection: &'r Collection,
    request: &'r ImportRequest,
    decision: &'r ImportDecision,
    rows: &'r InputRows,
    hasher: KeyedHasher,
    known_entries: Vec<JournalFileEntry>,
}

/// The entries and the files of one import.
#[derive(Default)]
pub struct JournalPlan {
    pub entries: Vec<JournalFileEntry>,
    pub files: Vec<JournalFile>,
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

impl<'r> ImportJournal<'r> {
    pub fn new(
        collection: &'r Collection,
        request: &'r ImportRequest,
        decision: &'r ImportDecision,
        rows: &'r InputRows,
    ) -> Self {
        let stored = &request.stored_import_profile;
        let mut known_entries = stored.profile.files.clone();
        // In version 0.2, only this shows that an entry can be a set: no other one belongs to its import.
        for entry in known_entries.iter_mut().filter(|it| it.keys.may_be_uncounted_set()) {
            let mut others = stored.profile.files.iter().flat_map(JournalFileEntry::all_keys);
            if !others.any(|it| it.is_for_other_file_of(&entry.keys)) {
                entry.keys = entry.keys.for_files(UNCOUNTED_FILES_MAX);
            }
        }
        let hasher = KeyedHasher::new(&stored.secret);
        ImportJournal { collection, request, decision, rows, hasher, known_entries }
    }

    /// Compares the files with the journal. Nothing is written. Only rows without keys get a `fingerprinter`, and continue
    /// unfinished imports. If the search for these fails with an error that `is_tolerated`, the file counts as new.
    pub fn plan(
        &self,
        fingerprinter: Option<&Fingerprinter>,
        is_tolerated: &dyn Fn(&Error) -> bool,
    ) -> Result<JournalPlan> {
        let new_keys = KeyGenerator::new_for_file(0);
        let new_file = |path: &PathBuf| JournalFile {
            status: FileStatus::Unrelated,
            has_earlier_versions: false,
            was_complete: false,
            is_resumed: false,
            keys: new_keys,
            earlier_keys: Vec::new(),
            version_keys: Vec::new(),
            checksum: checksum(path),
        };
        let files = self.rows.lookahead.paths.iter().map(new_file).collect();
        let mut plan = JournalPlan { entries: Vec::new(), files };
        let may_continue = fingerprinter.is_some();

        // First the files that have the same bytes as before, each alone and then together.
        let mut others = Vec::new();
        for file_index in 0..plan.files.len() {
            if !self.find_same_bytes(&mut plan, &[file_index], may_continue)? {
                others.push(file_index);
            }
        }
        if others.len() > 1 && self.find_same_bytes(&mut plan, &others, may_continue)? {
            return Ok(plan);
        }

        // Then those that begin like the records of an unfinished import.
        let mut earlier = vec![Vec::new(); others.len()];
        let mut is_set = plan.files.len() > FILES_MAX;
        if let Some(fingerprinter) = fingerprinter {
            let entries = self.known_entries.iter().rev().filter(|it| plan.can_continue(it));
            let is_single_file = plan.files.len() == 1;
            let mut unfinished =
                UnfinishedImports::new(self.collection, fingerprinter, entries, is_single_file);
            for (file_index, earlier) in others.iter().zip(&mut earlier) {
                if plan.files[*file_index].was_complete {
                    continue;
                }
                let read_items = || self.rows.of_file(*file_index);
                let found = match unfinished.take_for_file(&self.name_hash(*file_index), read_items)
                {
                    Err(error) if is_tolerated(&error) => break,
                    found => found?,
                };
                if let Some(found) = found {
                    is_set |= found.has_several_files;
                    *earlier = found.keys;
                }
            }
        }
        if is_set && !others.is_empty() {
            let entry = self.new_entry(&plan, &others, new_keys.for_files(others.len()));
            plan.add(JournalFileEntry { earlier: earlier.concat(), ..entry }, &others);
        } else {
            for (file_index, earlier) in others.into_iter().zip(earlier) {
                let keys = new_keys.for_later_file(file_index).for_files(1);
                let entry = self.new_entry(&plan, &[file_index], keys);
                plan.add(JournalFileEntry { earlier, ..entry }, &[file_index]);
            }
        }
        Ok(plan)
    }

    /// Notes the earlier imports of these files. Returns true if one of them is continued.
    fn find_same_bytes(
        &self,
        plan: &mut JournalPlan,
        file_indices: &[usize],
        may_continue: bool,
    ) -> Result<bool> {
        // A repeat that adds a field has the same rows, but one that changes its value has not.
        let hashes = [&self.request.options.add_fields[..], &[]]
            .map(|added_fields| self.content_hash(plan, file_indices, added_fields));
        let mut continued = None;
        for entry in self.known_entries.iter().filter(|it| hashes.contains(&it.hash)) {
            entry.check_date_order(self.request, self.decision)?;
            for (offset, file_index) in file_indices.iter().enumerate() {
                let file = &mut plan.files[*file_index];
                file.earlier_keys.push(entry.keys.for_later_file(offset));
                file.was_complete |= entry.is_complete;
            }
            continued = continued.or(Some(entry).filter(|it| plan.can_continue(it)));
        }
        if may_continue && continued.is_none() && self.request.options.may_select_other_rows() {
            let complete = self.known_entries.iter().rfind(|it| hashes.contains(&it.hash));
            if let Some(entry) = complete.filter(|it| it.is_complete && !plan.replaces(it)) {
                continued = match self.has_rows_without_record(plan, file_indices) {
                    // Without the permission to read, the file is stored again.
                    Err(error) if error.code() == Code::PermissionDenied => None,
                    has_rows => has_rows?.then_some(entry),
                };
            }
        }
        let Some(entry) = continued.filter(|_| may_continue) else { return Ok(false) };
        plan.add(entry.clone(), file_indices);
        for file_index in file_indices {
            plan.files[*file_index].status = FileStatus::SameBytes;
            plan.files[*file_index].is_resumed = !entry.is_complete;
        }
        Ok(true)
    }

    /// Whether the options of this import read rows that the earlier ones have left out.
    fn has_rows_without_record(&self, plan: &JournalPlan, file_indices: &[usize]) -> Result<bool> {
        let mut rows = file_indices.iter().flat_map(|it| self.rows.of_file(*it)).peekable();
        while rows.peek().is_some() {
            let items: Vec<ImportItem> = rows.by_ref().take(LOOKUP_BATCH_KEYS).collect();
            if plan.find_records_by_place(self.collection, &items, |_| true)?.contains(&false) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn new_entry(
        &self,
        plan: &JournalPlan,
        file_indices: &[usize],
        keys: KeyGenerator,
    ) -> JournalFileEntry {
        let options = &self.request.options;
        JournalFileEntry {
            hash: self.content_hash(plan, file_indices, &options.add_fields),
            name: self.name_hash(file_indices[0]),
            keys,
            earlier: Vec::new(),
            is_complete: false,
            time_format: options.time_format.clone().or(self.decision.date_format.clone()),
        }
    }

    fn content_hash(
        &self,
        plan: &JournalPlan,
        file_indices: &[usize],
        added_fields: &[(String, String)],
    ) -> String {
        // The documents of another list or table in the same file are other documents. A table has an `end` only if its file
        // has several.
        let header_line = self
            .decision
            .table
            .as_ref()
            .filter(|it| it.end_offset.is_some())
            .and_then(|it| it.header_line);
        let section = (self.rows.lookahead.records_path().into_iter())
            .chain(header_line.map(|it| it.to_string()))
            .reduce(|sheet, line| format!("{sheet} {line}"));
        let checksums: Vec<_> = file_indices.iter().map(|it| plan.files[*it].checksum).collect();
        let mut text = serde_json::json!([checksums, section]).to_string();
        for field in added_fields.iter().filter(|(_, value)| !value.is_empty()) {
            text += &serde_json::json!(field).to_string();
        }
        self.hasher.short_hash(text.as_bytes())
    }

    fn name_hash(&self, file_index: usize) -> String {
        let name = self.rows.lookahead.paths[file_index].file_name().unwrap_or_default();
        self.hasher.short_hash(name.as_encoded_bytes())
    }
}

impl JournalPlan {
    fn add(&mut self, entry: JournalFileEntry, file_indices: &[usize]) {
        for (offset, file_index) in file_indices.iter().enumerate() {
            let file = &mut self.files[*file_index];
            file.keys = entry.keys.for_later_file(offset);
            if !entry.earlier.is_empty() {
                file.status = FileStatus::Changed;
                file.has_earlier_versions = true;
            }
            if file_indices.len() == 1 {
                file.version_keys.clone_from(&entry.earlier);
            }
        }
        self.entries.push(entry);
    }

    fn replaces(&self, entry: &JournalFileEntry) -> bool {
        self.entries.iter().any(|own| own.replaces(entry))
    }

    fn can_continue(&self, entry: &JournalFileEntry) -> bool {
        !entry.is_complete && !self.replaces(entry)
    }

    /// For rows that have keys: leaves out those that earlier imports of the same bytes have stored. With
    /// `skips_complete_files`, these are all rows of a complete file.
    pub fn leave_out_known_files(&mut self, skips_complete_files: bool) {
        for file in self.files.iter_mut().filter(|it| !it.earlier_keys.is_empty()) {
            file.status = match file.was_complete && skips_complete_files {
                true => FileStatus::Complete,
                false => FileStatus::SameBytes,
            };
        }
    }

    /// Whether an earlier import has read one of the files.
    pub fn has_known_files(&self) -> bool {
        self.files.iter().any(|it| !it.earlier_keys.is_empty() || it.has_earlier_versions)
    }

    /// The keys of the unfinished imports whose records are compared by their values.
    pub fn earlier_version_keys(&self) -> Vec<KeyGenerator> {
        self.entries.iter().flat_map(|it| &it.earlier).copied().collect()
    }

    /// Puts the entries of this import into a profile, and removes the oldest others.
    pub fn update_profile(&self, profile: &mut Profile, is_complete: bool) {
        profile.files.retain(|it| !self.replaces(it));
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

    /// Keeps only the entries of files that the journal does not have as complete.
    pub fn remove_known_entries(&mut self, profile: &Profile) {
        let complete = || profile.files.iter().filter(|it| it.is_complete);
        self.entries.retain(|own| !complete().any(|it| it.hash == own.hash));
    }

    /// Keeps only the entries that continue one in the journal.
    pub fn remove_new_entries(&mut self, profile: &Profile) {
        self.entries.retain(|own| profile.files.iter().any(|it| own.replaces(it)));
    }

    /// Gives a key to each item without one.
    pub fn assign_keys(&self, batch: &mut ImportBatch) {
        for item in batch.items.iter_mut().filter(|item| item.key.is_none()) {
            item.key = Some(self.files[item.line.file_index].keys.row_key(item.stable_position));
        }
    }

    /// What the places of items in their files show about them.
    pub fn statuses(
        &self,
        collection: &Collection,
        items: &[ImportItem],
        erased_keys: &BTreeSet<String>,
    ) -> Result<Vec<RowStatus>> {
        let has_same_bytes = |file: &JournalFile| file.status == FileStatus::SameBytes;
        let has_record = self.find_records_by_place(collection, items, has_same_bytes)?;
        let status = |(item, has_record): (&ImportItem, bool)| {
            let file = &self.files[item.line.file_index];
            if has_erased_place(&file.earlier_keys, item, erased_keys) && !has_record {
                RowStatus::Erased
            } else if has_record || file.status == FileStatus::Complete {
                RowStatus::Stored
            } else {
                RowStatus::New
            }
        };
        Ok(items.iter().zip(has_record).map(status).collect())
    }

    /// Whether the place of an item had an erased record in an earlier version of its file.
    pub fn was_place_erased(&self, item: &ImportItem, erased_keys: &BTreeSet<String>) -> bool {
        has_erased_place(&self.files[item.line.file_index].version_keys, item, erased_keys)
    }

    /// Whether an earlier import of the same bytes has stored each item. Only the files that are `is_wanted` count.
    fn find_records_by_place(
        &self,
        collection: &Collection,
        items: &[ImportItem],
        is_wanted: impl Fn(&JournalFile) -> bool,
    ) -> Result<Vec<bool>> {
        let mut lookups = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let file = Some(&self.files[item.line.file_index]).filter(|it| is_wanted(it));
            let generators = file.into_iter().flat_map(|it| match it.is_resumed {
                true => std::slice::from_ref(&it.keys),
                false => &it.earlier_keys,
            });
            lookups.extend(generators.map(|it| (index, it.row_key(item.stable_position))));
        }
        let mut has_record = vec![false; items.len()];
        for lookups in lookups.chunks(LOOKUP_BATCH_KEYS) {
            let keys: Vec<&str> = lookups.iter().map(|(_, key)| key.as_str()).collect();
            for ((index, _), record) in lookups.iter().zip(collection.get_many(&keys)?) {
                has_record[*index] |= record.is_some();
            }
        }
        Ok(has_record)
    }
}

fn has_erased_place(
    generators: &[KeyGenerator],
    item: &ImportItem,
    erased_keys: &BTreeSet<String>,
) -> bool {
    !erased_keys.is_empty()
        && generators.iter().any(|it| erased_keys.contains(&it.row_key(item.stable_position)))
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

    fn all_keys(&self) -> impl Iterator<Item = &KeyGenerator> {
        self.earlier.iter().chain([&self.keys])
    }

    fn replaces(&self, other: &JournalFileEntry) -> bool {
        self.all_keys().any(|it| it.has_same_keys(&other.keys))
    }
}
