//! Creates administrators for anyone who has the files of a database. The token goes into a file that only its owner
//! can read.

use std::path::{Path, PathBuf};

use super::management::{AccessManager, NewToken};
use super::registry::TOKEN_PREFIX;
use crate::database::Database;
use crate::disk::if_exists::if_exists;
use crate::error::{Result, Storage};

/// The name of the role, and of the first token.
const ADMINISTRATOR: &str = "admin";

/// The file of the token in the database folder `dir`.
pub(crate) fn token_path(dir: &Path) -> PathBuf {
    dir.join("global_metadata").join("admin.token")
}

/// Creates the first administrator if no valid token can manage tokens. Returns the path of the file with its token.
pub fn ensure_administrator(database: &Database) -> Result<Option<PathBuf>> {
    let manager = AccessManager::begin(database, &None)?;
    if manager.table()?.has_administrator(manager.now_us()) {
        return Ok(None);
    }
    let (text, stored) = manager.prepare_token(&next_administrator(&manager)?)?;
    // Write the file first. If writing it failed after the token was stored, the token would be lost.
    let path = write_token_file(database, &text)?;
    manager.store(TOKEN_PREFIX, &stored.name, &stored)?;
    Ok(Some(path))
}

/// Creates a further administrator, and returns its token.
#[cfg(feature = "cluster")]
pub(crate) fn create(database: &Database) -> Result<String> {
    let manager = AccessManager::begin(database, &None)?;
    let (text, stored) = manager.prepare_token(&next_administrator(&manager)?)?;
    manager.store(TOKEN_PREFIX, &stored.name, &stored)?;
    Ok(text)
}

/// An administrator with a name that no token has had.
fn next_administrator(manager: &AccessManager<'_>) -> Result<NewToken> {
    let table = manager.table()?;
    let names = table.tokens_by_name();
    let numbered = (2..).map(|number| format!("{ADMINISTRATOR}-{number}"));
    let mut candidates = std::iter::once(ADMINISTRATOR.to_owned()).chain(numbered);
    let name = candidates.find(|name| !names.contains_key(name.as_str())).unwrap_or_default();
    Ok(NewToken { name, roles: vec![ADMINISTRATOR.to_owned()], ..NewToken::default() })
}

/// Replaces the file with the token. Returns its path.
pub(crate) fn write_token_file(database: &Database, token: &str) -> Result<PathBuf> {
    let env = &database.shard.env;
    let path = token_path(&env.dir);
    let vfs = &*env.host.vfs;
    let write = || {
        if_exists(vfs.unlink(&path))?;
        let file = vfs.create(&path, true)?;
        file.write_all_at(format!("{token}\n").as_bytes(), 0)?;
        file.sync_data()?;
        vfs.sync_dir(path.parent().unwrap_or(&env.dir))
    };
    write().during("write", &path)?;
    Ok(path)
}
