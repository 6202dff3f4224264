//! Creates administrators for anyone who has the files of a database. The token goes into a file that only its owner
//! can read.

use std::path::{Path, PathBuf};

use super::manager::AccessManager;
use super::records::TOKEN_KEY_PREFIX;
use super::registry::AccessRegistry;
use super::requests::NewToken;
use crate::database::Database;
use crate::disk::if_exists::if_exists;
use crate::error::{IoResultExt, Result};

/// The name of the role, and of the first token.
const ADMINISTRATOR_NAME: &str = "admin";

/// The file of the token in the database folder `dir`.
pub(crate) fn token_path(dir: &Path) -> PathBuf {
    dir.join("global_metadata").join("admin.token")
}

/// Creates the first administrator if no valid token can manage tokens. Returns the path of the file with its token.
pub fn ensure_administrator(database: &Database) -> Result<Option<PathBuf>> {
    let registry = AccessRegistry::new(database);
    // `None` means that no user is the author of this change.
    let manager = AccessManager::begin(database, &registry, &None)?;
    if manager.access_table()?.has_administrator(manager.now_us()) {
        return Ok(None);
    }
    let (token_text, token_record) = manager.prepare_token(&next_administrator(&manager)?)?;
    // Write the file first. If writing it failed after the token was stored, the token would be lost.
    let path = write_token_file(database, &token_text)?;
    manager.store_record(TOKEN_KEY_PREFIX, &token_record.name, &token_record)?;
    Ok(Some(path))
}

/// Creates a further administrator, and returns its token.
#[cfg(feature = "cluster")]
pub(crate) fn create_administrator(database: &Database) -> Result<String> {
    let registry = AccessRegistry::new(database);
    let manager = AccessManager::begin(database, &registry, &None)?;
    let (token_text, token_record) = manager.prepare_token(&next_administrator(&manager)?)?;
    manager.store_record(TOKEN_KEY_PREFIX, &token_record.name, &token_record)?;
    Ok(token_text)
}

/// An administrator with a name that no token has had.
fn next_administrator(manager: &AccessManager<'_>) -> Result<NewToken> {
    let table = manager.access_table()?;
    let names = &table.tokens_by_name;
    let numbered = (2..).map(|number| format!("{ADMINISTRATOR_NAME}-{number}"));
    let mut candidates = std::iter::once(ADMINISTRATOR_NAME.to_owned()).chain(numbered);
    let name = candidates.find(|name| !names.contains_key(name.as_str())).unwrap_or_default();
    Ok(NewToken { name, roles: vec![ADMINISTRATOR_NAME.to_owned()], ..NewToken::default() })
}

/// Replaces the file with the token. Returns its path.
pub(crate) fn write_token_file(database: &Database, token: &str) -> Result<PathBuf> {
    let env = &database.shard.env;
    let path = token_path(&env.dir);
    let vfs = &*env.host.vfs;
    let write = || {
        if_exists(vfs.unlink(&path))?;
        // `true` makes the file readable only by its owner.
        let file = vfs.create(&path, true)?;
        file.write_all_at(format!("{token}\n").as_bytes(), 0)?;
        file.sync_data()?;
        vfs.sync_dir(path.parent().unwrap_or(&env.dir))
    };
    write().during("write", &path)?;
    Ok(path)
}
