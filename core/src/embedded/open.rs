//! Creates the [`Db`] for a folder or for an open database.

use std::path::Path;
use std::sync::Arc;

use crate::api::db::Db;
use crate::api::trust::Trust;
use crate::database::in_memory::is_in_memory;
use crate::database::{Database, Options};
#[cfg(feature = "client")]
use crate::embedded::shared_folder::SharedFolder;
use crate::embedded::{EmbeddedEngine, open_folders};
use crate::error::{Error, Result};
use crate::shard::environment::Durability;

impl Options {
    /// Opens the database in the folder `path`. If this process has it open with the same options, both handles share
    /// it, and it is closed with the last one. A server's URL is refused, because it would be created as a folder.
    ///
    /// The path `:memory:` opens a new database in memory, which ends with its last handle. Use it in tests. Without
    /// other verifier keys, it trusts its own.
    ///
    /// ```
    /// use blockdb::{Db, doc};
    /// let db = Db::open(":memory:")?;
    /// db.create_collection("events", Default::default())?.insert(("e-1", doc! {}))?;
    /// assert_eq!(Db::open(":memory:")?.collections("")?.len(), 0, "each has its own collections");
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn open(&self, path: impl AsRef<Path>) -> Result<Db> {
        let path = path.as_ref();
        if path.as_os_str().is_empty() {
            let detail =
                "the path of the database is empty; name a folder, or \".\" for the current one";
            return Err(Error::invalid(detail));
        }
        if path.starts_with("http:") || path.starts_with("https:") {
            let detail = format!("{} is a server's address; use connect", path.display());
            return Err(Error::invalid(detail));
        }
        #[cfg(feature = "client")]
        if self.local_client_server.is_some() {
            if is_in_memory(path) {
                let detail =
                    "only its own process can use a database in memory; open it without `shared`";
                return Err(Error::invalid(detail));
            }
            let db = SharedFolder::open(self, path)?;
            if self.backup_starter.is_some() && db.stats()?.backup.is_none() {
                return Err(Error::invalid(
                    "the process that shares this folder makes no backups; give all processes the option `backup`",
                ));
            }
            return Ok(db);
        }
        let mut trust = self.load_trust()?;
        let database = open_folders::open(self, path)?;
        let has_keys = self.durability != Durability::None;
        if is_in_memory(path) && trust.keys().is_empty() && has_keys {
            // The key of a new database cannot be known before. So verified calls trust it, unless other keys are given.
            let own_verifier_key = database.keys().verifier_key()?.join("\n");
            trust = self.clone().verifier_key(&own_verifier_key).load_trust()?;
        }
        Ok(Db { engine: Arc::new(EmbeddedEngine::new(database)), trust })
    }

    /// Connects to the process that shares the folder `path`, for a command that reads. `None` if there is none.
    #[doc(hidden)]
    #[cfg(feature = "client")]
    pub fn join(&self, path: &Path) -> Result<Option<Db>> {
        SharedFolder::connect_to_owner(self, path)
    }

    /// Returns a handle of the shared folder `path` without waiting: its first call connects to the owner, or takes over.
    #[doc(hidden)]
    #[cfg(feature = "client")]
    pub fn join_later(&self, path: &Path) -> Result<Db> {
        SharedFolder::connect_to_owner_lazily(self, path)
    }

    /// Lets other processes use `db`, which a command or a server has opened in `path` with these options. Does nothing if `db`
    /// is a client, or if the options are not for a shared folder.
    #[doc(hidden)]
    pub fn serve_guests(&self, db: &Db, path: &Path) -> Result<()> {
        let Some((database, server)) =
            db.engine.embedded().zip(self.local_client_server.as_deref())
        else {
            return Ok(());
        };
        let dir = std::path::absolute(path).map_err(|error| Error::storage("find", path, error))?;
        database.serve_local_clients(&dir, server, self.process_kind)
    }
}

impl Db {
    /// A handle of an open database, for the server.
    #[doc(hidden)]
    pub fn of_database(database: Arc<Database>) -> Result<Db> {
        let trust = Trust::from_config(&database.shard.env.host.vfs, None, None)?;
        Ok(Db { engine: Arc::new(EmbeddedEngine::new(database)), trust: Arc::new(trust) })
    }

    /// Returns a handle of this embedded database whose records have `actor`, for tests without a server.
    #[cfg(feature = "simulated")]
    #[doc(hidden)]
    pub fn writing_as(&self, actor: Option<&str>) -> Db {
        let engine = EmbeddedEngine::with_actor(self.database().clone(), actor.map(Arc::from));
        Db { engine: Arc::new(engine), trust: self.trust.clone() }
    }
}
