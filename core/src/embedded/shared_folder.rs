//! A folder that several processes use at the same time. One of them is the owner and has it open, and the others are
//! its local clients (`database/local_clients.rs`).
//!
//! ```text
//!   connect_or_open ─┬─ the owner accepts a connection ──▶ local client: works as the client of a server
//!              ▲     └─ no process has the folder open ──▶ owner: opens it, and serves local clients
//!              │
//!              └── a local client that has lost its connection, before it repeats its calls
//! ```
//!
//! A local client becomes the owner only when it needs the database. So processes that end one after another do not
//! open the folder one after another. The handles of a local client stay clients, also if their own process is the
//! owner later.
//!
//! A server must be the owner. So a local client that has taken over gives the folder back when a server waits for it.

use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

#[cfg(not(unix))]
use tokio::net::TcpStream as AsyncConnection;
#[cfg(unix)]
use tokio::net::UnixStream as AsyncConnection;

use crate::api::db::Db;
use crate::api::trust::Trust;
use crate::client::RemoteEngine;
use crate::client::dialing::{ByteStream, LocalConnector};
use crate::database::folder_lock::SERVER_LOCK_FILE;
use crate::database::local_clients::connections::{self, Stream as Connection};
use crate::database::local_clients::{
    AuthTag, Challenge, ClientHandshake, ProcessKind, owner_checks,
};
use crate::database::{Database, Options, folder_lock};
use crate::disk::VfsLock;
use crate::embedded::{EmbeddedEngine, open_folders};
use crate::error::{Code, Error, IoResultExt, Reason, Result};
use crate::host::Random;
use crate::host::locks::Mutex;

/// How long a local client repeats a call while no process responds. Meanwhile, another one becomes the owner.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The lowest limit of this time that `lock_wait_ms` can set. Pings need five seconds to notice an owner that
/// does not respond.
const CALL_TIMEOUT_MIN: Duration = Duration::from_secs(10);
/// How long `open` waits for an owner that is opening or closing the folder. It may have to replay a long log.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for a command or a server, unless `lock_wait_ms` is longer. Another command serves local clients
/// only after a moment.
const COMMAND_OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a lost connection. The call then tries again.
const RECONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a local client waits for each message of the handshake. An owner that is stopped or overloaded does not
/// send it.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a local client that has taken over looks for a waiting server.
const SERVER_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often a process that does not try the lock looks for an owner that is starting.
const OWNER_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A shared folder, for one handle of this process.
#[derive(Debug)]
pub struct SharedFolder {
    /// The options with which this process opens the folder if it becomes the owner.
    options: Options,
    /// The absolute path, because the process can change its working directory.
    dir: PathBuf,
    /// Locked during all of `dial`, so that only one connection of the handle tries to take
    /// ownership.
    ownership: Arc<Mutex<FolderOwnership>>,
}

/// The database, if this process has become the owner for a handle that began as a local client.
#[derive(Debug, Default)]
enum FolderOwnership {
    #[default]
    NotOwner,
    Owner(Arc<Database>),
    Closed,
}

/// The role of this process in a shared folder.
enum FolderRole {
    Owner(Arc<Database>),
    LocalClient(Connection),
}

impl SharedFolder {
    /// Opens the database in the folder `path`, or connects to the process that has it open.
    pub fn open(options: &Options, path: &Path) -> Result<Db> {
        if options.read_only {
            return Err(Error::invalid(
                "`shared` cannot be combined with read-only; a read-only database can be opened at any time",
            ));
        }
        let trust = options.load_trust()?;
        let folder = SharedFolder::new(options, path)?;
        let lock_wait = Duration::from_millis(options.lock_wait_ms);
        // The messages of a command have the path that the user has typed.
        let (path, timeout) = match options.process_kind {
            ProcessKind::LibraryUser if lock_wait.is_zero() => (&*folder.dir, OPEN_TIMEOUT),
            ProcessKind::LibraryUser => (&*folder.dir, lock_wait),
            _ => (path, lock_wait.max(COMMAND_OPEN_TIMEOUT)),
        };
        match folder.connect_or_open(path, timeout)? {
            FolderRole::Owner(database) => {
                if options.process_kind == ProcessKind::LibraryUser {
                    folder.serve_local_clients(&database)?;
                }
                Ok(Db { engine: Arc::new(EmbeddedEngine::new(database)), trust })
            }
            FolderRole::LocalClient(_) => {
                owner_checks::check_can_take_over(options, &folder.dir)?;
                folder.into_local_client(trust, RemoteEngine::connect_local)
            }
        }
    }

    /// Connects to the process that shares the folder `path`. `None` if there is none, and `locked` if it does
    /// not respond within `lock_wait_ms`. If `options` have no server, this process never becomes the owner.
    pub fn connect_to_owner(options: &Options, path: &Path) -> Result<Option<Db>> {
        let folder = SharedFolder::new(options, path)?;
        let clock = &options.host.clock;
        let started_us = clock.monotonic_us();
        let timeout_ms = options.lock_wait_ms.max(COMMAND_OPEN_TIMEOUT.as_millis() as u64);
        let mut first_owner = None;
        while folder.connect()?.is_none() {
            // A command that has just started does not respond yet, but the files may lack its acknowledged writes.
            let Some(owner) = owner_checks::describe_sharing_owner(options, &folder.dir)? else {
                return Ok(None);
            };
            // Short commands can follow each other without a pause. Those that begin later do not concern the caller.
            let is_later_owner = *first_owner.get_or_insert_with(|| owner.clone()) != owner;
            if is_later_owner && !folder.dir.join(connections::SOCKET_FILE_NAME).exists() {
                return Ok(None);
            }
            if (clock.monotonic_us() - started_us) / 1000 >= timeout_ms {
                return Err(folder.unresponsive_error(&owner, timeout_ms));
            }
            sleep_poll_interval();
        }
        match folder.into_local_client(options.load_trust()?, RemoteEngine::connect_local) {
            // It has ended meanwhile.
            Err(error) if error.code() == Code::Unavailable => Ok(None),
            local_client => local_client.map(Some),
        }
    }

    /// Returns a local client that connects to the owner of `path`, or takes over, at its first call.
    pub fn connect_to_owner_lazily(options: &Options, path: &Path) -> Result<Db> {
        SharedFolder::new(options, path)?
            .into_local_client(options.load_trust()?, RemoteEngine::connect_local_lazily)
    }

    fn new(options: &Options, path: &Path) -> Result<SharedFolder> {
        let dir = std::path::absolute(path).map_err(|error| Error::storage("find", path, error))?;
        Ok(SharedFolder { options: options.clone(), dir, ownership: Arc::default() })
    }

    /// Returns a client of the owner. It opens its own connections when it needs them.
    fn into_local_client(
        mut self,
        trust: Arc<Trust>,
        create_client: fn(Arc<dyn LocalConnector>, Duration, &dyn Random) -> Result<RemoteEngine>,
    ) -> Result<Db> {
        let lock_wait = Duration::from_millis(self.options.lock_wait_ms);
        let timeout = match self.options.process_kind {
            _ if self.options.local_client_server.is_none() => CALL_TIMEOUT_MIN,
            ProcessKind::LibraryUser if !lock_wait.is_zero() => lock_wait.max(CALL_TIMEOUT_MIN),
            _ => lock_wait.max(CALL_TIMEOUT),
        };
        // The database exists. If somebody deletes it, calls must fail, and not continue in a new one.
        self.options.create_if_missing = false;
        // The client repeats its calls.
        self.options.lock_wait_ms = 0;
        let random = self.options.host.random.clone();
        let remote = create_client(Arc::new(self), timeout, &*random)?;
        Ok(Db { engine: Arc::new(remote), trust })
    }

    /// Connects to the owner of the folder. If it has none, this process opens it as `path`. `timeout` is how long to
    /// wait for an owner that does not respond yet. For a process that does not serve others, `lock_wait_ms`
    /// applies.
    fn connect_or_open(&self, path: &Path, timeout: Duration) -> Result<FolderRole> {
        let clock = &self.options.host.clock;
        let started_us = clock.monotonic_us();
        let has_waited_ms = |ms: u64| clock.monotonic_us() - started_us >= ms.saturating_mul(1000);
        let timeout_ms = timeout.as_millis() as u64;
        // This function does the waiting.
        let options = self.options.clone().wait_ms(0);
        let is_server = matches!(options.process_kind, ProcessKind::Server { .. });
        let mut server_lock = None;
        loop {
            // Become a local client if an owner responds.
            let can_own = options.local_client_server.is_some();
            let is_owner = can_own && open_folders::is_open_in_this_process(&options, &self.dir);
            let should_yield_to_server = !is_server && is_server_waiting(&options, &self.dir)?;
            if !is_server
                && (!is_owner || should_yield_to_server)
                && let Some(stream) = self.connect()?
            {
                owner_checks::check_same_durability(&options, &self.dir)?;
                return Ok(FolderRole::LocalClient(stream));
            }
            if !can_own {
                let detail =
                    "the process that shared the database has ended, and no other one shares it";
                return Err(Error::new(Code::Unavailable, detail));
            }
            // A server that waits for the folder has priority, so do not compete for its lock.
            if should_yield_to_server {
                if has_waited_ms(timeout_ms) {
                    return Err(self.unresponsive_error("a server that is starting", timeout_ms));
                }
                sleep_poll_interval();
                continue;
            }
            // Finding out that another process has the lock takes some milliseconds, so this loop needs no pause. If this
            // process has the database open with other options, waiting does not help.
            let lock_error = match open_folders::open(&options, path) {
                Err(error)
                    if matches!(
                        error.reason(),
                        Some(Reason::FolderShared | Reason::FolderNotShared)
                    ) =>
                {
                    error
                }
                open_result => return Ok(FolderRole::Owner(open_result?)),
            };
            // Another process has the lock. Fail if the timeout has passed, or else try again.
            let wait_ms = self.options.lock_wait_ms;
            match lock_error.reason() == Some(Reason::FolderShared) {
                true if has_waited_ms(timeout_ms) && is_server => {
                    return Err(lock_error.note(format!(
                        "waited for {timeout_ms} ms; programs can share the folder with a server that has started before \
                         them"
                    )));
                }
                true if has_waited_ms(timeout_ms) => {
                    return Err(self.unresponsive_error(
                        &owner_checks::describe_owner(&options, &self.dir)?,
                        timeout_ms,
                    ));
                }
                true if is_server && server_lock.is_none() => {
                    server_lock = self.announce_server()?
                }
                false if wait_ms == 0 => return Err(lock_error),
                false if has_waited_ms(wait_ms) => {
                    return Err(lock_error.note(format!("waited for {wait_ms} ms")));
                }
                true | false => {}
            }
        }
    }

    /// The error for an owner that does not respond.
    fn unresponsive_error(&self, owner: &str, waited_ms: u64) -> Error {
        let detail = format!(
            "the database in {} is locked by {owner}, which has not responded for {waited_ms} ms: that process is stopped, \
             overloaded or still opening the folder; try again, or end it",
            self.dir.display()
        );
        Error::new(Code::Locked, detail)
    }

    /// Announces that this server waits for the folder. `None` if another one does so.
    fn announce_server(&self) -> Result<Option<Box<dyn VfsLock>>> {
        let path = self.dir.join(SERVER_LOCK_FILE);
        match self.options.host.vfs.lock(&path, "") {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            lock_result => lock_result.map(Some).during("lock", &path),
        }
    }

    fn serve_local_clients(&self, database: &Database) -> Result<()> {
        let Some(server) = self.options.local_client_server.as_deref() else { return Ok(()) };
        database.serve_local_clients(&self.dir, server, self.options.process_kind)
    }

    /// Connects to the owner. Returns `None` if no owner responds.
    fn connect(&self) -> Result<Option<Connection>> {
        let socket = self.dir.join(connections::SOCKET_FILE_NAME);
        // Most commands find no owner, and this is all that the search costs them.
        if !socket.exists() {
            return Ok(None);
        }
        let handshake = ClientHandshake::for_folder(&*self.options.host.vfs, &self.dir)?;
        let connect_result = connections::connect(&self.dir).and_then(|(mut stream, secret)| {
            let handshake = handshake.with_secret(secret, &self.options.host.random);
            let mut challenge = Challenge::default();
            let mut owner_proof = AuthTag::default();
            stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
            stream.read_exact(&mut challenge)?;
            let proof = handshake.respond(&challenge);
            stream.write_all(&proof)?;
            stream.read_exact(&mut owner_proof)?;
            stream.set_read_timeout(None)?;
            match handshake.accepts_owner(&proof, &owner_proof) {
                true => Ok(stream),
                // A process without the keys serves this socket.
                false => Err(ErrorKind::ConnectionRefused.into()),
            }
        });
        match connect_result {
            Ok(stream) => Ok(Some(stream)),
            Err(error) if is_owner_unreachable(error.kind()) => Ok(None),
            // A killed process of another user has left this socket.
            Err(_) if !folder_lock::is_locked(&*self.options.host.vfs, &self.dir)? => Ok(None),
            Err(error) => Err(Error::storage("connect to", &socket, error)),
        }
    }
}

#[allow(clippy::disallowed_methods, reason = "it waits for another real process")]
fn sleep_poll_interval() {
    std::thread::sleep(OWNER_POLL_INTERVAL);
}

/// Whether a server waits for the lock of the folder `dir`.
fn is_server_waiting(options: &Options, dir: &Path) -> Result<bool> {
    let path = dir.join(SERVER_LOCK_FILE);
    // Opening the folder reports its own errors better.
    Ok(path.exists() && options.host.vfs.is_locked(&path).during("look at the lock", &path)?)
}

/// Closes the database that a local client has taken over as soon as a server waits for it. Ends with that database.
async fn yield_to_server(ownership: Weak<Mutex<FolderOwnership>>, options: Options, dir: PathBuf) {
    loop {
        tokio::time::sleep(SERVER_POLL_INTERVAL).await;
        if ownership.strong_count() == 0 {
            return;
        }
        // After an error this process stays the owner, and the server reports that.
        if is_server_waiting(&options, &dir).unwrap_or(false) {
            break;
        }
    }
    tokio::task::spawn_blocking(move || {
        let Some(ownership) = ownership.upgrade() else { return };
        let mut ownership = ownership.lock();
        if let FolderOwnership::Owner(database) = &*ownership {
            // If closing fails, the server recovers the database and logs that.
            let _ = database.close();
            *ownership = FolderOwnership::NotOwner;
        }
    });
}

/// Whether a connection failed because the owner does not exist, is shutting down, or does not respond.
fn is_owner_unreachable(kind: ErrorKind) -> bool {
    let kinds = [
        ErrorKind::NotFound,
        ErrorKind::NotADirectory,
        ErrorKind::ConnectionRefused,
        ErrorKind::ConnectionReset,
        ErrorKind::BrokenPipe,
        ErrorKind::UnexpectedEof,
        ErrorKind::WouldBlock,
        ErrorKind::TimedOut,
    ];
    kinds.contains(&kind)
}

impl LocalConnector for SharedFolder {
    fn dial(&self) -> Result<Box<dyn ByteStream>> {
        // Other connections of this handle wait during `connect_or_open`.
        let mut ownership = self.ownership.lock();
        let mut stream = match &*ownership {
            FolderOwnership::Closed => {
                return Err(Error::new(Code::Closed, "the database was closed"));
            }
            FolderOwnership::Owner(_) => None,
            FolderOwnership::NotOwner => {
                match self.connect_or_open(&self.dir, RECONNECT_TIMEOUT)? {
                    FolderRole::LocalClient(stream) => Some(stream),
                    FolderRole::Owner(database) => {
                        self.serve_local_clients(&database)?;
                        *ownership = FolderOwnership::Owner(database);
                        let ownership = Arc::downgrade(&self.ownership);
                        tokio::spawn(yield_to_server(
                            ownership,
                            self.options.clone(),
                            self.dir.clone(),
                        ));
                        None
                    }
                }
            }
        };
        if stream.is_none() {
            stream = self.connect()?;
        }
        let stream = stream.ok_or_else(|| {
            Error::new(Code::Unavailable, "this process has the folder open, but does not respond")
        })?;
        let nonblocking_result = stream.set_nonblocking(true);
        let async_stream = nonblocking_result.and_then(|()| AsyncConnection::from_std(stream));
        match async_stream {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(Error::storage(
                "connect to",
                &self.dir.join(connections::SOCKET_FILE_NAME),
                error,
            )),
        }
    }

    fn open_read_only(&self) -> Result<Arc<Database>> {
        let options =
            Options { local_client_server: None, read_only: true, ..self.options.clone() };
        options.open_database(&self.dir)
    }

    fn close(&self) -> Result<()> {
        let ownership = std::mem::replace(&mut *self.ownership.lock(), FolderOwnership::Closed);
        match ownership {
            FolderOwnership::Owner(database) => database.close(),
            FolderOwnership::NotOwner | FolderOwnership::Closed => Ok(()),
        }
    }
}
