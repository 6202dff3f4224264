//! The state file of an import (`--state`). It contains how far each file is stored, so that the next import continues
//! there. It has one JSON value per line, and lines are only appended:
//!
//! ```text
//!   {"import":{"version":1,"collection":"events","log":"…"}}    the log of the collection, always first
//!   {"file":{…}}                                                the state of a file when the import began
//!   {"table":{…}}                                               how a table is read, before its first batch
//!   {"batch":[{…}]}                                             the next batch, before it is committed
//!   "stored"                                                    all batches are committed
//! ```
//!
//! So after a crash only the last batch is in doubt. `interrupted.rs` finds out which of its documents are stored.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use blockdb::{Code, Collection, CollectionInfo, Error, Result};
use serde::{Deserialize, Serialize};

use super::equality::Equality;
use super::generated::GeneratedKeys;
use super::interrupted::Interrupted;
use super::parse::{Batch, Item};
use super::position::Position;
use super::sources::Source;
use crate::files::{self, Stamp};
use crate::input::Structure;

/// The version of the file.
const VERSION: u32 = 1;
/// The beginning of every state file. A file with another one is not overwritten.
const BEGINNING: &[u8] = b"{\"import\":{\"version\":";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Line {
    Import(Target),
    File(FileState),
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

/// How far a file is stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct FileState {
    /// The complete path.
    file: String,
    stamp: Stamp,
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

/// How a file with a table is read, so that the rest of its rows get the same types.
#[derive(Clone, Serialize, Deserialize)]
struct TableState {
    /// The complete path.
    file: String,
    structure: Structure,
}

/// The state file, and its content.
pub struct State {
    path: PathBuf,
    /// The locked file. `None` only while it is replaced.
    file: Option<File>,
    target: Option<Target>,
    files: HashMap<String, FileState>,
    /// The tables among them.
    tables: BTreeMap<String, TableState>,
    /// Files of the last batch.
    batch: Vec<String>,
    /// The names and stamps of the inputs, in order.
    inputs: Vec<(String, Stamp)>,
    interrupted: Option<Interrupted>,
}

impl State {
    /// Opens the state file, and creates it if it does not exist. Returns an error if another import uses it.
    pub fn open(path: &Path) -> Result<State> {
        let file = Some(lock(path)?);
        let mut state = State {
            path: path.to_owned(),
            file,
            target: None,
            files: HashMap::new(),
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
            let (path, version) = (path.display(), target.version);
            let detail = format!("{path} has version {version}, which needs a newer BlockDB");
            return Err(Error::new(Code::Unsupported, detail));
        }
        Ok(state)
    }

    /// Whether an earlier import has used the file.
    pub fn is_begun(&self) -> bool {
        self.target.is_some()
    }

    /// Returns the files that are not completely stored, with the position where each continues. Replaces the state file by a
    /// short one.
    pub fn begin(&mut self, sources: Vec<Source>) -> Result<Vec<Source>> {
        // If the last import was interrupted, its last batch remains in doubt.
        self.batch.clear();
        let mut left = Vec::new();
        for mut source in sources {
            let path = source.path.canonicalize().unwrap_or_else(|_| source.path.clone());
            let name = path.to_string_lossy().into_owned();
            if let Some(known) = self.files.get(&name) {
                let is_complete =
                    known.stored.has_ended && known.doubtful <= known.stored.documents;
                if is_complete && known.stamp == source.stamp {
                    continue;
                }
                source.begin = known.stored;
                source.table = self.tables.get(&name).map(|table| table.structure.clone());
            }
            self.inputs.push((name, source.stamp));
            left.push(source);
        }
        let mut text = self.target.clone().map_or_else(Vec::new, |it| to_json(&Line::Import(it)));
        let mut files: Vec<&FileState> = self.files.values().collect();
        files.sort_by(|one, next| one.file.cmp(&next.file));
        for file in files {
            text.extend(to_json(&Line::File(file.clone())));
        }
        for table in self.tables.values() {
            text.extend(to_json(&Line::Table(table.clone())));
        }
        self.replace(&text)?;
        Ok(left)
    }

    fn replace(&mut self, text: &[u8]) -> Result<()> {
        let mut replaced = files::replace(&self.path, text);
        if cfg!(windows) && replaced.is_err() {
            // Some file systems cannot replace an open file. They also refuse if another import opens it meanwhile.
            self.file = None;
            replaced = files::replace(&self.path, text);
        }
        self.file = Some(lock(&self.path)?);
        replaced
    }

    /// Appends `text` to the file, and returns the file.
    fn append(&self, text: &[u8]) -> std::io::Result<&File> {
        let mut file = self.file.as_ref().ok_or(std::io::ErrorKind::NotFound)?;
        file.write_all(text).map(|()| file)
    }

    /// Checks that the state belongs to the log of `collection`, which `info` describes if it exists.
    pub fn check(&mut self, collection: &Collection, info: Option<&CollectionInfo>) -> Result<()> {
        self.interrupted = Some(Interrupted::new(Equality::new(info)?));
        let Some(target) = &self.target else { return Ok(()) };
        let last_seq = self.files.values().map(|file| file.after_seq).max().unwrap_or_default();
        let log = match info {
            Some(info) if info.size >= last_seq => collection.origin()?,
            _ => String::new(),
        };
        if log == target.log {
            return Ok(());
        }
        let (path, name) = (self.path.display(), collection.name());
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
        for file in &batch.repeated {
            self.files.remove(&self.inputs[*file].0);
        }
        for (file, structure) in std::mem::take(&mut batch.tables) {
            let line = Line::Table(TableState { file: self.inputs[file].0.clone(), structure });
            text.extend(to_json(&line));
            self.apply(line);
        }
        let size = collection.describe()?.size;
        let mut files = Vec::new();
        let mut doubts = HashMap::new();
        for (file, reached) in &batch.reached {
            let (name, stamp) = self.inputs[*file].clone();
            let known = self.files.get(&name);
            let stored = known.map(|known| known.stored).unwrap_or_default();
            let doubt = known.filter(|known| known.doubtful > stored.documents);
            if let Some(known) = doubt {
                doubts.insert(*file, (known.doubtful, known.after_seq));
            }
            files.push(FileState {
                file: name,
                stamp,
                keys: known.map_or_else(|| GeneratedKeys::begin(*file), |known| known.keys),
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
            .map(|((file, _), state)| (*file, state.keys))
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
                interrupted.has(collection, key, &item.document, *after_seq)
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
                self.files.insert(file.file.clone(), file);
            }
            Line::Table(table) => {
                self.tables.insert(table.file.clone(), table);
            }
            Line::Batch(files) => {
                self.settle();
                for file in files {
                    self.batch.push(file.file.clone());
                    self.files.insert(file.file.clone(), file);
                }
            }
            Line::Stored => self.settle(),
        }
    }

    /// Notes that the last batch is committed.
    fn settle(&mut self) {
        for name in self.batch.drain(..) {
            if let Some(file) = self.files.get_mut(&name) {
                file.stored = file.sent;
            }
        }
    }
}

/// Opens the state file for this import alone.
fn lock(path: &Path) -> Result<File> {
    let file = files::append(path)?;
    match files::try_lock(&file) {
        Ok(false) => {
            let path = path.display();
            Err(Error::new(Code::Locked, format!("another import uses the state file {path}")))
        }
        // Some file systems have no locks.
        _ => Ok(file),
    }
}

fn to_json(line: &Line) -> Vec<u8> {
    let mut text = serde_json::to_vec(line).expect("these types have a JSON form");
    text.push(b'\n');
    text
}
