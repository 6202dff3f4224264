//! The state file of an import. It contains how far each file is stored, so that the next import continues
//! there. `contents.rs` explains how a file is recognised. The state file has one JSON value per line, and lines are only appended:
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
pub mod generated;
mod interrupted;
mod neighbours;
pub mod position;
pub mod resume;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use blockdb::hosting::system::{RealVfs, replace_file};
use blockdb::{Code, Collection, CollectionInfo, Error, Result};
use serde::{Deserialize, Serialize};

use self::contents::{Content, Contents};
use self::generated::GeneratedKeys;
use self::interrupted::Interrupted;
use self::position::{Position, Reached};
use crate::files::{self, Stamp};
use crate::import::equality::Equality;
use crate::import::parse::{Batch, Item};
use crate::import::sources::Source;
use crate::input::{EarlierTables, Structure};

/// The version of the file. In version 1, each path has its own content, whose id is the path.
const VERSION: u32 = 2;
/// The beginning of every state file. A file with another one is not overwritten.
const BEGINNING: &[u8] = b"{\"import\":{\"version\":";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Line {
    Import(Target),
    File(FileState),
    Name(NameState),
    Table(TableState),
    Batch(Vec<FileState>),
    Stored,
}

/// The log of the collection to which the files are imported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Target {
    version: u32,
    collection: String,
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
    stamp: Stamp,
    /// The hashes of the positions after the first documents.
    #[serde(default)]
    head: Vec<u64>,
    /// Source of the keys for documents without one.
    keys: GeneratedKeys,
    /// Everything before this position is stored.
    stored: Position,
    /// The end of the batch that is committed next.
    sent: Position,
    /// Documents after `stored` and up to this number may be stored already, after the leaf `after_seq` of the log.
    doubtful: u64,
    after_seq: u64,
}

/// The file that was read under a path.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct NameState {
    /// The complete path.
    path: String,
    stamp: Stamp,
    /// The id of its content.
    file: String,
    /// Whether all of the file is stored. Then it is not opened again while it has the same stamp.
    is_complete: bool,
}

impl FileState {
    /// The file that was read last.
    fn name(&self) -> NameState {
        NameState {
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
    structure: Structure,
}

/// The state file, and its content.
pub struct State {
    path: PathBuf,
    /// The locked file. `None` only while it is replaced.
    file: Option<File>,
    target: Option<Target>,
    /// The contents by their ids.
    files: BTreeMap<String, FileState>,
    names: BTreeMap<String, NameState>,
    /// The tables among them.
    tables: BTreeMap<String, TableState>,
    /// Files of the last batch.
    batch: Vec<FileState>,
    /// The names and stamps of the inputs, in order.
    inputs: Vec<(String, Stamp)>,
    interrupted: Option<Interrupted>,
}

impl State {
    /// Opens the state file, and creates it if it does not exist. Returns an error if another import uses it for
    /// longer than `wait`.
    pub fn open(path: &Path, wait: Duration) -> Result<State> {
        let file = Some(lock(path, wait)?);
        let mut state = State {
            path: path.to_owned(),
            file,
            target: None,
            files: BTreeMap::new(),
            names: BTreeMap::new(),
            tables: BTreeMap::new(),
            batch: Vec::new(),
            inputs: Vec::new(),
            interrupted: None,
        };
        let text = files::read_all(path)?;
        if !text.starts_with(&BEGINNING[..BEGINNING.len().min(text.len())]) {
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
        if let Some(target) = state.target.as_ref().filter(|target| target.version > VERSION) {
            let path = path.display();
            let version = target.version;
            let detail = format!("{path} has version {version}, which needs a newer BlockDB");
            return Err(Error::new(Code::Unsupported, detail));
        }
        Ok(state)
    }

    /// Whether an earlier import has used the file.
    pub fn is_begun(&self) -> bool {
        self.target.is_some()
    }

    /// Returns the files that are not completely stored. Replaces the state file by a short one.
    pub fn begin(&mut self, sources: Vec<Source>) -> Result<Vec<Source>> {
        // If the last import was interrupted, its last batch remains in doubt.
        self.batch.clear();
        let mut left = Vec::new();
        for mut source in sources {
            if let Some(known) = self.names.get(&source.name) {
                if known.is_complete && known.stamp == source.stamp {
                    continue;
                }
                source.table = self.tables.get(&known.file).map(|table| table.structure.clone());
            }
            self.inputs.push((source.name.clone(), source.stamp));
            left.push(source);
        }
        // A content without documents is only needed for its name.
        let named: HashSet<&String> = self.names.values().map(|name| &name.file).collect();
        self.files.retain(|id, file| file.doubtful > 0 || named.contains(id));
        self.tables.retain(|id, _| self.files.contains_key(id));
        let target = self.target.clone().map(|target| Target { version: VERSION, ..target });
        let mut text = target.map_or_else(Vec::new, |target| to_json(&Line::Import(target)));
        for file in self.files.values() {
            let path = Some(file.name().path);
            text.extend(to_json(&Line::File(FileState { path, ..file.clone() })));
        }
        for name in self.names.values() {
            text.extend(to_json(&Line::Name(name.clone())));
        }
        for table in self.tables.values() {
            text.extend(to_json(&Line::Table(table.clone())));
        }
        self.replace(&text)?;
        Ok(left)
    }

    /// What is stored, for the comparison with the files that [`State::begin`] has returned.
    pub fn contents(&self) -> Contents {
        let mut paths = HashMap::<&String, Vec<String>>::new();
        for name in self.names.values() {
            paths.entry(&name.file).or_default().push(name.path.clone());
        }
        let all = self.files.values().map(|file| Content {
            id: file.file.clone(),
            stored: file.stored,
            sent: file.sent,
            head: file.head.clone(),
            stamp: file.stamp,
            paths: paths.remove(&file.file).unwrap_or_default(),
        });
        Contents::new(all.collect(), &self.inputs.iter().map(|(name, _)| name.as_str()).collect())
    }

    /// How the stored tables were read.
    pub fn tables(&self) -> EarlierTables {
        let tables = EarlierTables::default();
        self.tables.values().for_each(|table| tables.add(&table.structure));
        tables
    }

    fn replace(&mut self, text: &[u8]) -> Result<()> {
        let mut replaced = replace_file(&RealVfs, &self.path, text);
        if cfg!(windows) && replaced.is_err() {
            // Some file systems cannot replace an open file. They also refuse if another import opens it meanwhile.
            self.file = None;
            replaced = replace_file(&RealVfs, &self.path, text);
        }
        self.file = Some(lock(&self.path, Duration::ZERO)?);
        replaced
    }

    /// Appends `text` to the file, and returns the file.
    fn append(&self, text: &[u8]) -> std::io::Result<&File> {
        let mut file = self.file.as_ref().ok_or(std::io::ErrorKind::NotFound)?;
        file.write_all(text).map(|()| file)
    }

    /// Checks that the state belongs to the log of `collection`, which `info` describes if it exists.
    pub fn check(&mut self, collection: &Collection, info: Option<&CollectionInfo>) -> Result<()> {
        self.interrupted = Some(Interrupted::new(Equality::new(collection.clone(), info)?));
        let Some(target) = &self.target else { return Ok(()) };
        let last_seq = self.files.values().map(|file| file.after_seq).max().unwrap_or_default();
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
    pub fn send(&mut self, collection: &Collection, batch: &mut Batch) -> Result<()> {
        // The batch before was committed, otherwise the import would have ended.
        self.settle();
        let mut text = Vec::new();
        if self.target.is_none() {
            let (collection, log) = (collection.name().to_owned(), collection.origin()?);
            let target = Target { version: VERSION, collection, log };
            text.extend(to_json(&Line::Import(target.clone())));
            self.target = Some(target);
        }
        for (file, structure) in std::mem::take(&mut batch.tables) {
            let line = Line::Table(TableState { file, structure });
            text.extend(to_json(&line));
            self.apply(line);
        }
        let size = collection.describe()?.size;
        let mut files = Vec::new();
        let mut doubts = HashMap::new();
        // A batch can have several files with the same new content.
        let mut new_keys = HashMap::new();
        for Reached { file, content, position: reached, head } in &batch.reached {
            let (name, stamp) = self.inputs[*file].clone();
            let known = self.files.get(content);
            let stored = known.map(|known| known.stored).unwrap_or_default();
            let doubt = known.filter(|known| known.doubtful > stored.documents);
            if let Some(known) = doubt {
                doubts.insert(*file, (known.doubtful, known.after_seq));
            }
            files.push(FileState {
                file: content.clone(),
                path: Some(name),
                stamp,
                head: head.clone(),
                keys: match known {
                    Some(known) => known.keys,
                    None => *new_keys.entry(content).or_insert_with(|| GeneratedKeys::begin(*file)),
                },
                stored,
                sent: *reached,
                doubtful: doubt.map_or(0, |known| known.doubtful).max(reached.documents),
                after_seq: doubt.map_or(size, |known| known.after_seq),
            });
        }
        let keys: HashMap<usize, GeneratedKeys> = batch
            .reached
            .iter()
            .zip(&files)
            .map(|(reached, state)| (reached.file, state.keys))
            .collect();
        for item in batch.items.iter_mut().filter(|item| item.key.is_none()) {
            item.key = keys.get(&item.line.file).map(|keys| keys.key(item.number));
        }
        let line = Line::Batch(files);
        text.extend(to_json(&line));
        let written = self.append(&text).and_then(File::sync_data);
        written.map_err(|error| Error::storage("write", &self.path, error))?;
        self.apply(line);
        self.remove_stored(collection, batch, &doubts)
    }

    /// Removes the items that an interrupted import has stored. `doubts` contains, for each file, the number of the last
    /// doubtful document, and the leaf after which it is stored.
    fn remove_stored(
        &mut self,
        collection: &Collection,
        batch: &mut Batch,
        doubts: &HashMap<usize, (u64, u64)>,
    ) -> Result<()> {
        let Some(interrupted) = self.interrupted.as_mut().filter(|_| !doubts.is_empty()) else {
            return Ok(());
        };
        let mut is_stored = |item: &Item| match (&item.key, doubts.get(&item.line.file)) {
            (Some(key), Some((last, after_seq))) if item.number <= *last => {
                interrupted.has(collection, key, item, *after_seq)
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
        if self.batch.is_empty() {
            return Ok(());
        }
        let written = self.append(&to_json(&Line::Stored));
        written.map_err(|error| Error::storage("write", &self.path, error))?;
        self.settle();
        Ok(())
    }

    fn apply(&mut self, line: Line) {
        match line {
            Line::Import(target) => self.target = Some(target),
            Line::File(file) => {
                if file.path.is_none() {
                    self.set_name(file.name());
                }
                self.files.insert(file.file.clone(), file);
            }
            Line::Name(name) => self.set_name(name),
            Line::Table(table) => {
                self.tables.insert(table.file.clone(), table);
            }
            Line::Batch(files) => {
                self.settle();
                for file in &files {
                    self.set_name(NameState { is_complete: false, ..file.name() });
                    self.files.insert(file.file.clone(), file.clone());
                }
                self.batch = files;
            }
            Line::Stored => self.settle(),
        }
    }

    /// Notes that the last batch is committed.
    fn settle(&mut self) {
        for mut file in std::mem::take(&mut self.batch) {
            file.stored = file.sent;
            self.set_name(file.name());
            self.files.insert(file.file.clone(), file);
        }
    }

    fn set_name(&mut self, name: NameState) {
        self.names.insert(name.path.clone(), name);
    }
}

/// Opens the state file for this import alone.
fn lock(path: &Path, wait: Duration) -> Result<File> {
    files::lock(path, wait)?.ok_or_else(|| {
        Error::new(Code::Locked, format!("another import uses the state file {}", path.display()))
    })
}

fn to_json(line: &Line) -> Vec<u8> {
    let mut text = serde_json::to_vec(line).expect("these types have a JSON form");
    text.push(b'\n');
    text
}
