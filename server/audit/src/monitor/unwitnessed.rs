//! The file `unwitnessed.json`: for each collection, the newest checkpoint that the required witnesses have not signed.
//! It is evidence against the operator, but it is not trusted, because the witnessed history can be another one.

use std::collections::BTreeMap;
use std::path::Path;

use blockdb::unstable::system::{Vfs, read_if_exists, replace_file};
use blockdb::{Error, Result};

const UNWITNESSED_FILE: &str = "unwitnessed.json";

/// Signed notes, by the name of the collection.
pub type UnwitnessedNotes = BTreeMap<String, String>;

pub fn read(vfs: &dyn Vfs, folder: &Path) -> Result<UnwitnessedNotes> {
    let path = folder.join(UNWITNESSED_FILE);
    let Some(bytes) = read_if_exists(vfs, &path, usize::MAX)? else {
        return Ok(UnwitnessedNotes::new());
    };
    serde_json::from_slice(&bytes).map_err(|error| {
        Error::corrupt(&path, 0, format!("{error}; put your copy of this file back"))
    })
}

pub fn store(vfs: &dyn Vfs, folder: &Path, notes: &UnwitnessedNotes) -> Result<()> {
    let json = serde_json::to_vec_pretty(notes).expect("texts always serialize");
    replace_file(vfs, &folder.join(UNWITNESSED_FILE), &json)
}
