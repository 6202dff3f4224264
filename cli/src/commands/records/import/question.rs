//! Asks the user on a terminal before an import creates a collection whose name may be misspelt.

use std::io::{IsTerminal, Write};

use blockdb::{Code, Db, Error};
use blockdb_transfer::similar;

use crate::exit::Outcome;

/// Whether there is a user who can answer. Scripts are never asked.
pub fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks whether to create the collection `name`, if it does not exist, but others do. Returns
/// `collection_not_found` if the answer is not yes.
pub fn confirm_collection(db: &Db, name: &str) -> Outcome {
    match db.collection(name).describe() {
        Err(error) if error.code() == Code::CollectionNotFound => {}
        Err(error) => return Err(error.into()),
        Ok(_) => return Ok(()),
    }
    let Some(other) = similar::other_collections(db, name)? else { return Ok(()) };
    let mut stderr = std::io::stderr();
    write!(stderr, "There is no collection {name:?}, but {other}. Create {name:?}? [y/N] ")?;
    stderr.flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => {
            let detail = format!("there is no collection {name:?}; nothing was stored");
            Err(Error::new(Code::CollectionNotFound, detail).into())
        }
    }
}
