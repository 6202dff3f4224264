//! The state file of an import. It contains how far each file is stored, so that the next import continues
//! there. A *content* is the sequence of documents of one file, under whatever path. `contents.rs` explains
//! how a file is recognised. The state file has one JSON value per line, and lines are only appended:
//!
//! ```text
//!   {"import":{"version":2,"collection":"events","log":"…"}}    the log of the collection, always first
//!   {"file":{…}}                                                the state of a content when the import began
//!   {"name":{…}}                                                the content that a path had then
//!   {"table":{…}}                                               how a table is read, before its first batch
//!   {"batch":[{…}]}                                             the next batch, before it is committed
//!   "stored"                                                    all batches are committed
//! ```
//!
//! So after a crash only the last batch is in doubt. `interrupted.rs` finds out which of its documents are stored.

pub mod contents;
pub mod generated_keys;
mod interrupted;
pub mod position;
pub mod resume;
mod sibling_files;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use blockdb::unstable::system::{RealVfs, replace_file};
use blockdb::{Code, Collection, CollectionInfo, Error, Result};
use serde::{Deserialize, Serialize};

use self::contents::{ContentIndex, FileContent};
use self::generated_keys::KeyGenerator;
use self::interrupted::InterruptedImport;
use self::position::{DocumentPosition, FileProgress};
use crate::files::{self, FileStamp};
use crate::import::document_comparison::DocumentComparer;
use crate::import::parse::{ImportBatch, ImportItem};
use crate::import::sources::InputFile;
use crate::input::{EarlierInputTables, TableStructure};

/// The version of the file. In version 1, each path has its own content, whose id is the path.
const VERSION: u32 = 2;
/// The beginning of every state file. A file with another one is not overwritten.
const STATE_FILE_PREFIX: &[u8] = b"{\"import\":{\"version\":";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum StateLine {
    Import(ImportTarget),
    File(FileState),
    Name(PathState),
    Table(Box<TableState>),
    Batch(Vec<FileState>),
    Stored,
}

/// The log of the collection to which the files are imported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ImportTarget {
    version: u32,
    collection: String,
    /// The origin of the collection's log.
    log: String,
}

/// How far the content of a file is stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct FileState {
    /// The id of the content.
    file: String,
    /// The complete path of the file that was read last, and its stamp. `None` in version 1.
    #[serde(default)]
    path: Option<String>,
    /// The length and the modification time of that file.
    stamp: FileStamp,
    /// The hashes of the positions after the first documents.
    #[serde(default)]
    head: Vec<u64>,
    /// Source of the keys for documents without one.
    keys: KeyGenerator,
    /// Everything before this position is stored.
    stored: DocumentPosition,
    /// The end of the batch that is committed next.
    sent: DocumentPosition,
    /// Documents after `stored` and up to this number may be stored already, after the leaf `after_seq` of the log.
    doubtful: u64,
    after_seq: u64,
}

/// The file that was read under a path.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct PathState {
    /// The complete path.
    path: String,
    stamp: FileStamp,
    /// The id of its content.
    file: String,
    /// Whether all of the file is stored. Then it is not opened again while it has the same stamp.
    is_complete: bool,
}

impl FileState {
    /// The file that was read last.
    fn path_state(&self) -> PathState {
        PathState {
            path: self.path.clone().unwrap_or_else(|| self.file.clone()),
            stamp: self.stamp,
            file: self.file.clone(),
            is_complete: self.stored.has_ended && self.doubtful <= self.stored.documents,
        }
    }
}

/// How a file with a table is read, so that the rest of its rows get the same types.
#[derive(Clone, Serialize, Deserialize)]
struct TableState {
    /// The id of the content.
    file: String,
    structure: TableStructure,
}

/// The state file, and its content.
pub struct ImportStateFile {
    path: PathBuf,
    /// The locked file. `None` only while it is replaced.
    file: Option<File>,
    import_target: Option<ImportTarget>,
    /// The contents by their ids.
    contents_by_id: BTreeMap<String, FileState>,
    states_by_path: BTreeMap<String, PathState>,
    /// How the contents that are tables were read, by their ids.
    tables_by_content_id: BTreeMap<String, TableState>,
    /// Files of the last batch.
    pending_batch: Vec<FileState>,
    /// The names and stamps of the inputs, in order.
    inputs: Vec<(String, FileStamp)>,
    interrupted: Option<InterruptedImport>,
}

impl ImportStateFile {
    /// Opens the state file, and creates it if it does not exist. Returns an error if another import uses it for
    /// longer than `lock_timeout`.
    pub fn open(path: &Path, lock_timeout: Duration) -> Result<ImportStateFile> {
        let file = Some(open_and_lock(path, lock_timeout)?);
        let mut state = ImportStateFile {
            path: path.to_owned(),
            file,
            import_target: None,
            contents_by_id: BTreeMap::new(),
            states_by_path: BTreeMap::new(),
            tables_by_content_id: BTreeMap::new(),
            pending_batch: Vec::new(),
            inputs: Vec::new(),
            interrupted: None,
        };
        let text = files::read_all(path)?;
        if !text.starts_with(&STATE_FILE_PREFIX[..STATE_FILE_PREFIX.len().min(text.len())]) {
            let path = path.display();
            return Err(Error::invalid(format!("{path} is not the state file of an import")));
        }
        let mut lines = (1..).zip(text.split(|byte| *byte == b'\n')).peekable();
        while let Some((number, line)) = lines.next() {
            match serde_json::from_slice(line) {
                Ok(line) => state.apply(line),
                // A crash can leave an incomplete line at the end. Its batch was not begun.
                Err(_) if lines.peek().is_none() => {}
                Err(error) => {
                    let path = path.display();
                    return Err(Error::invalid(format!(
                        "line {number} of {path} is not part of the state of an import: {error}"
                    )));
                }
            }
        }
        if let Some(target) = state.import_target.as_ref().filter(|target| target.version > VERSION)
        {
            let path = path.display();
            let version = target.version;
            let detail = format!("{path} has version {version}, which needs a newer BlockDB");
            return Err(Error::new(Code::Unsupported, detail));
        }
        Ok(state)
    }

    /// Whether an earlier import has used the file.
    pub fn was_used(&self) -> bool {
        self.import_target.is_some()
    }

    /// Returns the files that are not completely stored. Replaces the state file by a short one.
    pub fn begin_import(&mut self, sources: Vec<InputFile>) -> Result<Vec<InputFile>> {
        // If the last import was interrupted, its last batch remains in doubt.
        self.pending_batch.clear();
        let mut pending_sources = Vec::new();
        for mut source in sources {
            if let Some(known) = self.states_by_path.get(&source.canonical_path) {
                if known.is_complete && known.stamp == source.size_and_mtime {
                    continue;
                }
                source.earlier_table =
                    self.tables_by_content_id.get(&known.file).map(|table| table.structure.clone());
            }
            self.inputs.push((source.canonical_path.clone(), source.size_and_mtime));
            pending_sources.push(source);
        }
        // A content without documents is only needed for its name.
        let referenced_ids: HashSet<&String> =
            self.states_by_path.values().map(|path_state| &path_state.file).collect();
        self.contents_by_id.retain(|id, file| file.doubtful > 0 || referenced_ids.contains(id));
        self.tables_by_content_id.retain(|id, _| self.contents_by_id.contains_key(id));
        let target =
            self.import_target.clone().map(|target| ImportTarget { version: VERSION, ..target });
        let mut text =
            target.map_or_else(Vec::new, |target| to_json_line(&StateLine::Import(target)));
        for file in self.contents_by_id.values() {
            let path = Some(file.path_state().path);
            text.extend(to_json_line(&StateLine::File(FileState { path, ..file.clone() })));
        }
        for path_state in self.states_by_path.values() {
            text.extend(to_json_line(&StateLine::Name(path_state.clone())));
        }
        for table in self.tables_by_content_id.values() {
            text.extend(to_json_line(&StateLine::Table(Box::new(table.clone()))));
        }
        self.replace(&text)?;
        Ok(pending_sources)
    }

    /// What is stored, for the comparison with the files that [`ImportStateFile::begin_import`] has returned.
    pub fn content_index(&self) -> ContentIndex {
        let mut paths = HashMap::<&String, Vec<String>>::new();
        for path_state in self.states_by_path.values() {
            paths.entry(&path_state.file).or_default().push(path_state.path.clone());
        }
        let all = self.contents_by_id.values().map(|file| FileContent {
            id: file.file.clone(),
            stored_position: file.stored,
            sent_position: file.sent,
            head_hashes: file.head.clone(),
            stamp: file.stamp,
            paths: paths.remove(&file.file).unwrap_or_default(),
        });
        ContentIndex::new(
            all.collect(),
            &self.inputs.iter().map(|(name, _)| name.as_str()).collect(),
        )
    }

    /// How the stored tables were read.
    pub fn earlier_tables(&self) -> EarlierInputTables {
        let tables = EarlierInputTables::default();
        self.tables_by_content_id.values().for_each(|table| tables.add(&table.structure));
        tables
    }

    fn replace(&mut self, text: &[u8]) -> Result<()> {
        let mut replaced = replace_file(&RealVfs, &self.path, text);
        if cfg!(windows) && replaced.is_err() {
            // Some file systems cannot replace an open file. They also refuse if another import opens it meanwhile.
            self.file = None;
            replaced = replace_file(&RealVfs, &self.path, text);
        }
        self.file = Some(open_and_lock(&self.path, Duration::ZERO)?);
        replaced
    }

    /// Appends `text` to the file, and returns the file.
    fn append(&self, text: &[u8]) -> std::io::Result<&File> {
        let mut file = self.file.as_ref().ok_or(std::io::ErrorKind::NotFound)?;
        file.write_all(text).map(|()| file)
    }

    /// Checks that the state belongs to the log of `collection`, which `info` describes if it exists.
    pub fn check_target(
        &mut self,
        collection: &Collection,
        info: Option<&CollectionInfo>,
    ) -> Result<()> {
        self.interrupted =
            Some(InterruptedImport::new(DocumentComparer::new(collection.clone(), info)?));
        let Some(target) = &self.import_target else { return Ok(()) };
        let last_seq =
            self.contents_by_id.values().map(|file| file.after_seq).max().unwrap_or_default();
        let log = match info {
            Some(info) if info.size >= last_seq => collection.origin()?,
            _ => String::new(),
        };
        if log == target.log {
            return Ok(());
        }
        let path = self.path.display();
        let name = collection.name();
        Err(Error::new(
            Code::PreconditionFailed,
            format!(
                "{path} is the state of another import: its files are stored in {}, and not in the present log of {name:?}. \
                 Use another state file, or delete this one to import everything again",
                target.log
            ),
        ))
    }

    /// Prepares a batch to be committed: stores its end, gives keys to documents without one, and removes the documents that
    /// an interrupted import has stored.
    pub fn record_batch(&mut self, collection: &Collection, batch: &mut ImportBatch) -> Result<()> {
        // The batch before was committed, otherwise the import would have ended.
        self.mark_batch_committed();
        let mut text = Vec::new();
        if self.import_target.is_none() {
            let (collection, log) = (collection.name().to_owned(), collection.origin()?);
            let target = ImportTarget { version: VERSION, collection, log };
            text.extend(to_json_line(&StateLine::Import(target.clone())));
            self.import_target = Some(target);
        }
        for (content_id, structure) in std::mem::take(&mut batch.tables_by_content_id) {
            let line = StateLine::Table(Box::new(TableState { file: content_id, structure }));
            text.extend(to_json_line(&line));
            self.apply(line);
        }
        let log_size = collection.describe()?.size;
        let mut files = Vec::new();
        let mut in_doubt_ranges = HashMap::new();
        // A batch can have several files with the same new content.
        let mut new_key_generators = HashMap::new();
        for FileProgress {
            file_index,
            content_id: content,
            position: reached_position,
            head_hashes,
        } in &batch.file_progress
        {
            let (path, stamp) = self.inputs[*file_index].clone();
            let known = self.contents_by_id.get(content);
            let stored = known.map(|known| known.stored).unwrap_or_default();
            let in_doubt_state = known.filter(|known| known.doubtful > stored.documents);
            if let Some(known) = in_doubt_state {
                in_doubt_ranges.insert(*file_index, (known.doubtful, known.after_seq));
            }
            files.push(FileState {
                file: content.clone(),
                path: Some(path),
                stamp,
                head: head_hashes.clone(),
                keys: match known {
                    Some(known) => known.keys,
                    None => *new_key_generators
                        .entry(content)
                        .or_insert_with(|| KeyGenerator::new_for_file(*file_index)),
                },
                stored,
                sent: *reached_position,
                doubtful: in_doubt_state
                    .map_or(0, |known| known.doubtful)
                    .max(reached_position.documents),
                after_seq: in_doubt_state.map_or(log_size, |known| known.after_seq),
            });
        }
        let key_generators: HashMap<usize, KeyGenerator> = batch
            .file_progress
            .iter()
            .zip(&files)
            .map(|(progress, state)| (progress.file_index, state.keys))
            .collect();
        for item in batch.items.iter_mut().filter(|item| item.key.is_none()) {
            item.key = key_generators
                .get(&item.line.file_index)
                .map(|keys| keys.key(item.document_number));
        }
        let line = StateLine::Batch(files);
        text.extend(to_json_line(&line));
        let written = self.append(&text).and_then(File::sync_data);
        written.map_err(|error| Error::storage("write", &self.path, error))?;
        self.apply(line);
        self.remove_stored(collection, batch, &in_doubt_ranges)
    }

    /// Removes the items that an interrupted import has stored. `in_doubt_ranges` contains, for each file, the number of the last
    /// doubtful document, and the leaf after which it is stored.
    fn remove_stored(
        &mut self,
        collection: &Collection,
        batch: &mut ImportBatch,
        in_doubt_ranges: &HashMap<usize, (u64, u64)>,
    ) -> Result<()> {
        let Some(interrupted) = self.interrupted.as_mut().filter(|_| !in_doubt_ranges.is_empty())
        else {
            return Ok(());
        };
        let mut is_stored =
            |item: &ImportItem| match (&item.key, in_doubt_ranges.get(&item.line.file_index)) {
                (Some(key), Some((last, after_seq))) if item.document_number <= *last => {
                    interrupted.is_already_stored(collection, key, item, *after_seq)
                }
                _ => Ok(false),
            };
        for item in std::mem::take(&mut batch.items) {
            if !is_stored(&item)? {
                batch.items.push(item);
            }
        }
        Ok(())
    }

    /// Notes that all batches are committed.
    pub fn finish(&mut self) -> Result<()> {
        if self.pending_batch.is_empty() {
            return Ok(());
        }
        let written = self.append(&to_json_line(&StateLine::Stored));
        written.map_err(|error| Error::storage("write", &self.path, error))?;
        self.mark_batch_committed();
        Ok(())
    }

    fn apply(&mut self, line: StateLine) {
        match line {
            StateLine::Import(target) => self.import_target = Some(target),
            StateLine::File(file) => {
                if file.path.is_none() {
                    self.set_path_state(file.path_state());
                }
                self.contents_by_id.insert(file.file.clone(), file);
            }
            StateLine::Name(path_state) => self.set_path_state(path_state),
            StateLine::Table(table) => {
                self.tables_by_content_id.insert(table.file.clone(), *table);
            }
            StateLine::Batch(files) => {
                self.mark_batch_committed();
                for file in &files {
                    self.set_path_state(PathState { is_complete: false, ..file.path_state() });
                    self.contents_by_id.insert(file.file.clone(), file.clone());
                }
                self.pending_batch = files;
            }
            StateLine::Stored => self.mark_batch_committed(),
        }
    }

    /// Notes that the last batch is committed.
    fn mark_batch_committed(&mut self) {
        for mut file in std::mem::take(&mut self.pending_batch) {
            file.stored = file.sent;
            self.set_path_state(file.path_state());
            self.contents_by_id.insert(file.file.clone(), file);
        }
    }

    fn set_path_state(&mut self, path_state: PathState) {
        self.states_by_path.insert(path_state.path.clone(), path_state);
    }
}

/// Opens the state file for this import alone.
fn open_and_lock(path: &Path, lock_timeout: Duration) -> Result<File> {
    files::lock_for_append(path, lock_timeout)?.ok_or_else(|| {
        Error::new(Code::Locked, format!("another import uses the state file {}", path.display()))
    })
}

fn to_json_line(line: &StateLine) -> Vec<u8> {
    let mut text = serde_json::to_vec(line).expect("these types have a JSON form");
    text.push(b'\n');
    text
}
