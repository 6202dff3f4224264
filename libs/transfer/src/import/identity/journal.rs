//! Continues the import of files whose rows have no keys. Before the first row is stored, the profile gets an entry with a hash
//! of the file and the source of its keys. The key of a row follows from its place in the file. So the records themselves show
//! which rows are stored, even after a crash. The entry is complete when an import has ended without rejecting anything.

use std::collections::HashSet;
use std::io::{BufRead, BufReader};
use std::path::Path;

use blockdb::{Code, Collection, Error, LogBound, Result};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::Hasher;
use super::corrected::EarlierRows;
use crate::advice::{ON_EXISTING, TIME_FORMAT, configure};
use crate::event_time::loose::Order;
use crate::files;
use crate::import::decision::{Decision, Glance};
use crate::import::parse::{Batch, Item};
use crate::import::run::Request;
use crate::import::state::generated::{GeneratedKeys, PREFIX_CHARS};
use crate::observer::Messages;
use crate::profile::Profile;

/// More files of one import share one entry, because each change of the profile stores all entries.
const FILES_MAX: usize = 200;
/// The entries of earlier imports that are kept.
const COMPLETE_MAX: usize = 16;
const UNFINISHED_MAX: usize = 256;
/// A file with a new name is compared with so many unfinished imports.
const RENAMED_MAX: usize = 4;
/// Number of files that notes name.
const FILES_NAMED: usize = 5;
const LOOKUP_KEYS: usize = 1000;
const READ_BYTES: usize = 1 << 20;

/// A file in the profile of a collection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FileEntry {
    /// Keyed hashes of its bytes, and of its name.
    hash: String,
    name: String,
    keys: GeneratedKeys,
    /// The keys of its versions before it was corrected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<GeneratedKeys>,
    is_complete: bool,
    /// The notation in which its dates were read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time_format: Option<String>,
}

/// A file of this import.
struct JournalFile {
    keys: GeneratedKeys,
    /// Whether records with these keys can exist.
    is_continued: bool,
    /// Whether each row is stored or erased, and must not be stored again.
    is_skipped: bool,
    /// The keys of all earlier imports of the same bytes.
    copies: Vec<GeneratedKeys>,
    earlier: Vec<EarlierRows>,
}

/// The files of an import whose rows have no keys.
pub struct Journal {
    collection: Collection,
    entries: Vec<FileEntry>,
    files: Vec<JournalFile>,
    /// The erased keys of earlier imports of these files.
    erased: HashSet<String>,
    messages: Messages,
    gives_keys: bool,
}

/// A hash of the bytes of a file. Returns `None` if it cannot be read, which the import itself reports.
fn checksum(path: &Path) -> Option<u64> {
    let mut file = BufReader::with_capacity(READ_BYTES, files::open(path).ok()?);
    let mut hash = Xxh3::new();
    while let bytes @ [_, ..] = file.fill_buf().ok()? {
        hash.update(bytes);
        let length = bytes.len();
        file.consume(length);
    }
    Some(hash.digest())
}

impl Journal {
    /// Compares the files with the profile. Unless the journal `gives_keys`, rows are compared, and the journal only leaves out
    /// complete files and erased rows. Nothing is written.
    pub fn open(
        collection: &Collection,
        request: &Request,
        decision: &Decision,
        glance: &Glance,
        gives_keys: bool,
    ) -> Result<Self> {
        let Request { stored, messages, options, .. } = request;
        let section =
            decision.table.as_ref().filter(|it| it.end.is_some()).and_then(|it| it.header);
        let part = glance
            .list()
            .into_iter()
            .chain(section.map(|it| it.to_string()))
            .reduce(|sheet, line| format!("{sheet} {line}"));
        let hasher = Hasher::new(&stored.secret);
        let known = &stored.profile.files;
        let count = glance.paths.len();
        let group = if count > FILES_MAX { count } else { 1 };
        let new_keys = GeneratedKeys::begin(0);
        let mut journal = Journal {
            collection: collection.clone(),
            entries: Vec::new(),
            files: Vec::new(),
            erased: HashSet::new(),
            messages: messages.clone(),
            gives_keys,
        };
        let mut notes = Vec::new();
        for paths in glance.paths.chunks(group) {
            // The documents of another list or table in the same file are other documents.
            let checksums: Vec<_> = paths.iter().map(|path| checksum(path)).collect();
            let mut entry = FileEntry {
                hash: hasher.short(serde_json::json!([checksums, part]).to_string().as_bytes()),
                name: hasher.short(paths[0].file_name().unwrap_or_default().as_encoded_bytes()),
                keys: new_keys.later(journal.files.len()),
                earlier: Vec::new(),
                is_complete: false,
                time_format: options.time_format.clone().or(decision.date_format.clone()),
            };
            let copies: Vec<&FileEntry> = known.iter().filter(|it| it.hash == entry.hash).collect();
            copies.iter().try_for_each(|it| it.check_order(request, decision))?;
            let is_open = |it: &&FileEntry| {
                gives_keys && !it.is_complete && !journal.entries.iter().any(|own| own.replaces(it))
            };
            let continued = copies.iter().copied().find(is_open);
            let shown = if group == 1 {
                paths[0].display().to_string()
            } else {
                "this set of files".to_owned()
            };
            if let Some(continued) = continued {
                entry = continued.clone();
            } else if !copies.is_empty() {
                notes.push(format!(
                    "{shown} was imported before, and is stored again; {} leaves out stored rows",
                    ON_EXISTING.with("skip")
                ));
            } else if group == 1 {
                let open = known.iter().rev().filter(is_open).enumerate();
                let likely = open.filter(|(age, it)| {
                    it.name == entry.name || (count == 1 && *age < RENAMED_MAX)
                });
                entry.earlier = journal.earlier_versions(
                    &entry,
                    likely.map(|(_, it)| it).take(2 * RENAMED_MAX),
                    || glance.beginning(&paths[0]),
                )?;
            }
            if continued.is_some() || !entry.earlier.is_empty() {
                notes.push(format!(
                    "the unfinished import of {shown} is continued, so its stored rows are left out"
                ));
            }
            journal.files.extend((0..paths.len()).map(|later| JournalFile {
                keys: entry.keys.later(later),
                is_continued: continued.is_some(),
                is_skipped: !gives_keys && copies.iter().any(|it| it.is_complete),
                copies: copies.iter().map(|it| it.keys.later(later)).collect(),
                earlier: Vec::new(),
            }));
            journal.entries.push(entry);
        }
        if !notes.is_empty() {
            journal.read_earlier()?;
        }
        if !gives_keys {
            let is_new =
                |own: &FileEntry| !known.iter().any(|it| it.is_complete && it.hash == own.hash);
            journal.entries.retain(is_new);
            return Ok(journal);
        }
        notes.iter().take(FILES_NAMED).for_each(|note| messages.note(note));
        if notes.len() > FILES_NAMED {
            messages
                .note(&format!("{} more files were imported before", notes.len() - FILES_NAMED));
        }
        Ok(journal)
    }

    /// The keys of the unfinished import of which a file is the corrected version. Empty if there is none.
    fn earlier_versions<'e>(
        &self,
        file: &FileEntry,
        unfinished: impl Iterator<Item = &'e FileEntry>,
        beginning: impl Fn() -> Vec<Item>,
    ) -> Result<Vec<GeneratedKeys>> {
        let items = std::cell::LazyCell::new(beginning);
        for entry in unfinished {
            let keys = [&entry.earlier[..], &[entry.keys]].concat();
            match EarlierRows::are_in(&self.collection, keys[0], &items, entry.name == file.name) {
                Ok(true) => return Ok(keys),
                Ok(false) => {}
                Err(error) if error.code() == Code::PermissionDenied => self.note_unread(),
                Err(error) => return Err(error),
            }
        }
        Ok(Vec::new())
    }

    fn note_unread(&self) {
        self.messages
            .note("without the permission to read, the input is not compared with earlier imports");
    }

    /// Reads what earlier imports of the files have left: erased keys, and the records of earlier versions.
    fn read_earlier(&mut self) -> Result<()> {
        let copies = self.files.iter().flat_map(|file| &file.copies);
        let prefixes: HashSet<String> = copies
            .chain(self.entries.iter().flat_map(|it| &it.earlier))
            .map(GeneratedKeys::prefix)
            .collect();
        for key in self.collection.erased_keys(LogBound::Open) {
            match key {
                Err(error) if error.code() == Code::PermissionDenied => self.note_unread(),
                key => {
                    self.erased.extend(Some(key?).filter(|key| {
                        key.get(..PREFIX_CHARS).is_some_and(|it| prefixes.contains(it))
                    }))
                }
            }
        }
        for (file, entry) in self.files.iter_mut().zip(&self.entries) {
            let read = |keys: &GeneratedKeys| {
                EarlierRows::read(&self.collection, *keys, &self.erased, usize::MAX)
            };
            file.earlier = entry.earlier.iter().map(read).collect::<Result<_>>()?;
        }
        Ok(())
    }

    /// Puts the entries of this import into a profile, and removes the oldest others.
    pub fn enter(&self, profile: &mut Profile, is_complete: bool) {
        if !self.gives_keys && !is_complete {
            return;
        }
        profile.files.retain(|it| !self.entries.iter().any(|own| own.replaces(it)));
        profile.files.extend(self.entries.iter().map(|it| FileEntry { is_complete, ..it.clone() }));
        for (is_complete, limit) in [(true, COMPLETE_MAX), (false, UNFINISHED_MAX)] {
            let count = profile.files.iter().filter(|it| it.is_complete == is_complete).count();
            let oldest = profile.files.extract_if(.., |it| it.is_complete == is_complete);
            oldest.take(count.saturating_sub(limit)).for_each(drop);
        }
    }

    /// Whether [`Journal::remove_stored`] can remove items.
    pub fn knows_rows(&self) -> bool {
        !self.erased.is_empty()
            || self
                .files
                .iter()
                .any(|it| it.is_skipped || it.is_continued || !it.earlier.is_empty())
    }

    /// Gives a key to each item without one.
    pub fn give_keys(&self, batch: &mut Batch) {
        for item in batch.items.iter_mut().filter(|item| item.key.is_none()) {
            item.key = Some(self.files[item.line.file].keys.row_key(item.position));
        }
    }

    /// Removes the items that are stored already, or whose records were erased.
    pub fn remove_stored(&mut self, batch: &mut Batch) -> Result<()> {
        let key = |item: &Item| self.files[item.line.file].keys.row_key(item.position);
        let doubtful: Vec<String> = batch
            .items
            .iter()
            .filter(|item| self.files[item.line.file].is_continued)
            .map(key)
            .collect();
        let mut found = Vec::new();
        for keys in doubtful.chunks(LOOKUP_KEYS) {
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            found.extend(self.collection.get_many(&keys)?.iter().map(Option::is_some));
        }
        let mut found = found.into_iter();
        for item in std::mem::take(&mut batch.items) {
            let file = &mut self.files[item.line.file];
            let mut is_stored =
                file.is_skipped || (file.is_continued && found.next() == Some(true));
            for rows in &mut file.earlier {
                is_stored = is_stored || rows.take(&item)?;
            }
            if is_stored {
                continue;
            }
            let is_erased =
                file.copies.iter().any(|keys| self.erased.contains(&keys.row_key(item.position)))
                    || file.earlier.iter_mut().any(|rows| rows.take_erased(&item));
            match is_erased {
                true => self.messages.note("rows whose records were erased are left out"),
                false => batch.items.push(item),
            }
        }
        Ok(())
    }

    /// Reports records whose rows a correction has changed or removed.
    pub fn note_remaining(&self) {
        let count: u64 =
            self.files.iter().flat_map(|file| &file.earlier).map(EarlierRows::remaining).sum();
        if count > 0 {
            self.messages.note(&format!("the corrected file has changed or removed {count} of the stored rows; their records remain"));
        }
    }
}

impl FileEntry {
    /// Refuses to read the file with day and month exchanged, because this would not correct its records.
    fn check_order(&self, request: &Request, decision: &Decision) -> Result<()> {
        let Some((earlier, given)) =
            self.time_format.as_deref().zip(request.options.time_format.as_deref())
        else {
            return Ok(());
        };
        let is_exchanged =
            Order::of(earlier).zip(Order::of(given)).is_some_and(|(one, other)| one != other);
        if !is_exchanged || !decision.time.is_empty() {
            return Ok(());
        }
        let advice = match &decision.date_field {
            Some(field) if decision.date_format.as_deref() == Some(earlier) => {
                let settings =
                    [("time_field", field.as_str().into()), ("time_format", given.into())];
                format!(
                    "to correct all stored dates instead: {}",
                    configure(&request.name, &settings)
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

    fn replaces(&self, other: &FileEntry) -> bool {
        self.keys == other.keys || self.earlier.contains(&other.keys)
    }
}
