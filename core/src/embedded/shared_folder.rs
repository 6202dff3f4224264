//! A folder that several processes use at the same time. One of them is the owner and has it open, and the others are
//! its local clients (`database/guests.rs`).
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

use parking_lot::Mutex;
#[cfg(not(unix))]
use tokio::net::TcpStream as AsyncConnection;
#[cfg(unix)]
use tokio::net::UnixStream as AsyncConnection;

use crate::api::db::Db;
use crate::api::trust::Trust;
use crate::client::Remote;
use crate::client::dialing::{Dial, Stream};
use crate::database::folder_lock::SERVER_LOCK;
use crate::database::guests::connections::{self, Stream as Connection};
use crate::database::guests::{Challenge, Guest, Participant, Stamp, terms};
use crate::database::{Database, Options, folder_lock};
use crate::disk::VfsLock;
use crate::embedded::{Embedded, opened};
use crate::error::{Code, Error, Reason, Result, Storage};
use crate::host::Random;

/// How long a local client repeats a call while no process responds. Meanwhile, another one becomes the owner.
const CALLED_WITHIN: Duration = Duration::from_secs(60);
/// The lowest limit of this time that `wait_ms` can set. Pings need five seconds to notice an owner that does not respond.
const CALLED_WITHIN_MIN: Duration = Duration::from_secs(10);
/// How long `open` waits for an owner that is opening or closing the folder. It may have to replay a long log.
const OPENED_WITHIN: Duration = Duration::from_secs(60);
/// The same for a command or a server, unless `wait_ms` is longer. Another command serves local clients only after a
/// moment.
const COMMAND_OPENED_WITHIN: Duration = Duration::from_secs(2);
/// The same for a lost connection. The call then tries again.
const CONNECTED_WITHIN: Duration = Duration::from_millis(500);
/// How long a local client waits for each message of the handshake. An owner that is stopped or overloaded does not
/// send it.
const WELCOMED_WITHIN: Duration = Duration::from_secs(1);
/// How often a local client that has taken over looks for a waiting server.
const LOOK_FOR_SERVER: Duration = Duration::from_millis(100);
/// How often a process that does not try the lock looks for an owner that is starting.
const LOOK_FOR_OWNER: Duration = Duration::from_millis(5);

/// A shared folder, for one handle of this process.
#[derive(Debug)]
pub struct SharedFolder {
    /// The options with which this process opens the folder if it becomes the owner.
    options: Options,
    /// The absolute path, because the process can change its working directory.
    dir: PathBuf,
    /// Locked during all of `dial`, so that only one connection of the handle tries to take
    /// ownership.
    own: Arc<Mutex<Own>>,
}

/// The database, if this process has become the owner for a handle that began as a local client.
#[derive(Debug, Default)]
enum Own {
    #[default]
    Nothing,
    Database(Arc<Database>),
    Closed,
}

/// The role of this process in a shared folder.
enum Entered {
    Owner(Arc<Database>),
    Guest(Connection),
}

impl SharedFolder {
    /// Opens the database in the folder `path`, or connects to the process that has it open.
    pub fn open(options: &Options, path: &Path) -> Result<Db> {
        if options.read_only {
            return Err(Error::invalid(
                "`shared` cannot be combined with read-only; a read-only database can be opened at any time",
            ));
        }
        let trust = options.trust()?;
        let folder = SharedFolder::new(options, path)?;
        let wait = Duration::from_millis(options.wait_ms);
        // The messages of a command have the path that the user has typed.
        let (path, patience) = match options.participant {
            Participant::Program if wait.is_zero() => (&*folder.dir, OPENED_WITHIN),
            Participant::Program => (&*folder.dir, wait),
            _ => (path, wait.max(COMMAND_OPENED_WITHIN)),
        };
        match folder.enter(path, patience)? {
            Entered::Owner(database) => {
                if options.participant == Participant::Program {
                    folder.serve(&database)?;
                }
                Ok(Db { engine: Arc::new(Embedded::new(database)), trust })
            }
            Entered::Guest(_) => {
                terms::check_takeover(options, &folder.dir)?;
                folder.be_guest(trust, Remote::dialing)
            }
        }
    }

    /// Connects to the process that shares the folder `path`. `None` if there is none, and `locked` if it does not
    /// respond within `wait_ms`. If `options` have no server, this process never becomes the owner.
    pub fn join(options: &Options, path: &Path) -> Result<Option<Db>> {
        let folder = SharedFolder::new(options, path)?;
        let clock = &options.host.clock;
        let begun_us = clock.monotonic_us();
        let patience_ms = options.wait_ms.max(COMMAND_OPENED_WITHIN.as_millis() as u64);
        let mut first_owner = None;
        while folder.connect()?.is_none() {
            // A command that has just started does not respond yet, but the files may lack its acknowledged writes.
            let Some(owner) = terms::sharing_owner(options, &folder.dir)? else { return Ok(None) };
            // Short commands can follow each other without a pause. Those that begin later do not concern the caller.
            let is_later = *first_owner.get_or_insert_with(|| owner.clone()) != owner;
            if is_later && !folder.dir.join(connections::NAME).exists() {
                return Ok(None);
            }
            if (clock.monotonic_us() - begun_us) / 1000 >= patience_ms {
                return Err(folder.silent(&owner, patience_ms));
            }
            pause();
        }
        match folder.be_guest(options.trust()?, Remote::dialing) {
            // It has ended meanwhile.
            Err(error) if error.code() == Code::Unavailable => Ok(None),
            guest => guest.map(Some),
        }
    }

    /// Returns a local client that connects to the owner of `path`, or takes over, at its first call.
    pub fn join_later(options: &Options, path: &Path) -> Result<Db> {
        SharedFolder::new(options, path)?.be_guest(options.trust()?, Remote::dialing_later)
    }

    fn new(options: &Options, path: &Path) -> Result<SharedFolder> {
        let dir = std::path::absolute(path).map_err(|error| Error::storage("find", path, error))?;
        Ok(SharedFolder { options: options.clone(), dir, own: Arc::default() })
    }

    /// Returns a client of the owner. It opens its own connections when it needs them.
    fn be_guest(
        mut self,
        trust: Arc<Trust>,
        client: fn(Arc<dyn Dial>, Duration, &dyn Random) -> Result<Remote>,
    ) -> Result<Db> {
        let wait = Duration::from_millis(self.options.wait_ms);
        let timeout = match self.options.participant {
            _ if self.options.guest_server.is_none() => CALLED_WITHIN_MIN,
            Participant::Program if !wait.is_zero() => wait.max(CALLED_WITHIN_MIN),
            _ => wait.max(CALLED_WITHIN),
        };
        // The database exists. If somebody deletes it, calls must fail, and not continue in a new one.
        self.options.create = false;
        // The client repeats its calls.
        self.options.wait_ms = 0;
        let random = self.options.host.random.clone();
        let remote = client(Arc::new(self), timeout, &*random)?;
        Ok(Db { engine: Arc::new(remote), trust })
    }

    /// Connects to the owner of the folder. If it has none, this process opens it as `path`. `timeout` is how long to
    /// wait for an owner that does not respond yet. For a process that does not serve others, `wait_ms` applies.
    fn enter(&self, path: &Path, patience: Duration) -> Result<Entered> {
        let clock = &self.options.host.clock;
        let begun_us = clock.monotonic_us();
        let has_waited = |ms: u64| clock.monotonic_us() - begun_us >= ms.saturating_mul(1000);
        let patience_ms = patience.as_millis() as u64;
        // This function does the waiting.
        let options = self.options.clone().wait_ms(0);
        let is_server = matches!(options.participant, Participant::Server { .. });
        let mut claim = None;
        loop {
            // Become a local client if an owner responds.
            let can_own = options.guest_server.is_some();
            let is_owner = can_own && opened::is_open(&options, &self.dir);
            let gives_way = !is_server && is_server_waiting(&options, &self.dir)?;
            if !is_server
                && (!is_owner || gives_way)
                && let Some(stream) = self.connect()?
            {
                terms::check_durability(&options, &self.dir)?;
                return Ok(Entered::Guest(stream));
            }
            if !can_own {
                let detail =
                    "the process that shared the database has ended, and no other one shares it";
                return Err(Error::new(Code::Unavailable, detail));
            }
            // A server that waits for the folder has priority, so do not compete for its lock.
            if gives_way {
                if has_waited(patience_ms) {
                    return Err(self.silent("a server that is starting", patience_ms));
                }
                pause();
                continue;
            }
            // Finding out that another process has the lock takes some milliseconds, so this loop needs no pause. If this
            // process has the database open with other options, waiting does not help.
            let locked = match opened::open(&options, path) {
                Err(error)
                    if matches!(
                        error.reason(),
                        Some(Reason::FolderShared | Reason::FolderNotShared)
                    ) =>
                {
                    error
                }
                opened => return Ok(Entered::Owner(opened?)),
            };
            // Another process has the lock. Fail if the timeout has passed, or else try again.
            let waits_ms = self.options.wait_ms;
            match locked.reason() == Some(Reason::FolderShared) {
                true if has_waited(patience_ms) && is_server => {
                    return Err(locked.note(format!(
                        "waited for {patience_ms} ms; programs can share the folder with a server that has started before \
                         them"
                    )));
                }
                true if has_waited(patience_ms) => {
                    return Err(self.silent(&terms::owner(&options, &self.dir)?, patience_ms));
                }
                true if is_server && claim.is_none() => claim = self.claim()?,
                false if waits_ms == 0 => return Err(locked),
                false if has_waited(waits_ms) => {
                    return Err(locked.note(format!("waited for {waits_ms} ms")));
                }
                true | false => {}
            }
        }
    }

    /// The error for an owner that does not respond.
    fn silent(&self, owner: &str, waited_ms: u64) -> Error {
        let detail = format!(
            "the database in {} is locked by {owner}, which has not responded for {waited_ms} ms: that process is stopped, \
             overloaded or still opening the folder; try again, or end it",
            self.dir.display()
        );
        Error::new(Code::Locked, detail)
    }

    /// Announces that this server waits for the folder. `None` if another one does so.
    fn claim(&self) -> Result<Option<Box<dyn VfsLock>>> {
        let path = self.dir.join(SERVER_LOCK);
        match self.options.host.vfs.lock(&path, "") {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            locked => locked.map(Some).during("lock", &path),
        }
    }

    fn serve(&self, database: &Database) -> Result<()> {
        let Some(server) = self.options.guest_server.as_deref() else { return Ok(()) };
        database.serve_guests(&self.dir, server, self.options.participant)
    }

    /// Connects to the owner. Returns `None` if no owner responds.
    fn connect(&self) -> Result<Option<Connection>> {
        let socket = self.dir.join(connections::NAME);
        // Most commands find no owner, and this is all that the search costs them.
        if !socket.exists() {
            return Ok(None);
        }
        let guest = Guest::of(&*self.options.host.vfs, &self.dir)?;
        let connected = connections::connect(&self.dir).and_then(|(mut stream, secret)| {
            let guest = guest.with_secret(secret, &self.options.host.random);
            let mut challenge = Challenge::default();
            let mut welcome = Stamp::default();
            stream.set_read_timeout(Some(WELCOMED_WITHIN))?;
            stream.read_exact(&mut challenge)?;
            let proof = guest.prove(&challenge);
            stream.write_all(&proof)?;
            stream.read_exact(&mut welcome)?;
            stream.set_read_timeout(None)?;
            match guest.accepts(&proof, &welcome) {
                true => Ok(stream),
                // A process without the keys serves this socket.
                false => Err(ErrorKind::ConnectionRefused.into()),
            }
        });
        match connected {
            Ok(stream) => Ok(Some(stream)),
            Err(error) if is_absence(error.kind()) => Ok(None),
            // A killed process of another user has left this socket.
            Err(_) if !folder_lock::is_locked(&*self.options.host.vfs, &self.dir)? => Ok(None),
            Err(error) => Err(Error::storage("connect to", &socket, error)),
        }
    }
}

#[allow(clippy::disallowed_methods, reason = "it waits for another real process")]
fn pause() {
    std::thread::sleep(LOOK_FOR_OWNER);
}

/// Whether a server waits for the lock of the folder `dir`.
fn is_server_waiting(options: &Options, dir: &Path) -> Result<bool> {
    let path = dir.join(SERVER_LOCK);
    // Opening the folder reports its own errors better.
    Ok(path.exists() && options.host.vfs.is_locked(&path).during("look at the lock", &path)?)
}

/// Closes the database that a local client has taken over as soon as a server waits for it. Ends with that database.
async fn give_way(own: Weak<Mutex<Own>>, options: Options, dir: PathBuf) {
    loop {
        tokio::time::sleep(LOOK_FOR_SERVER).await;
        if own.strong_count() == 0 {
            return;
        }
        // After an error this process stays the owner, and the server reports that.
        if is_server_waiting(&options, &dir).unwrap_or(false) {
            break;
        }
    }
    tokio::task::spawn_blocking(move || {
        let Some(own) = own.upgrade() else { return };
        let mut own = own.lock();
        if let Own::Database(database) = &*own {
            // If closing fails, the server recovers the database and logs that.
            let _ = database.close();
            *own = Own::Nothing;
        }
    });
}

/// Whether a connection failed because the owner does not exist, is shutting down, or does not respond.
fn is_absence(kind: ErrorKind) -> bool {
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

impl Dial for SharedFolder {
    fn dial(&self) -> Result<Box<dyn Stream>> {
        // Other connections of this handle wait during `connect_or_open`.
        let mut own = self.own.lock();
        let mut stream = match &*own {
            Own::Closed => return Err(Error::new(Code::Closed, "the database was closed")),
            Own::Database(_) => None,
            Own::Nothing => match self.enter(&self.dir, CONNECTED_WITHIN)? {
                Entered::Guest(stream) => Some(stream),
                Entered::Owner(database) => {
                    self.serve(&database)?;
                    *own = Own::Database(database);
                    let own = Arc::downgrade(&self.own);
                    tokio::spawn(give_way(own, self.options.clone(), self.dir.clone()));
                    None
                }
            },
        };
        if stream.is_none() {
            stream = self.connect()?;
        }
        let stream = stream.ok_or_else(|| {
            Error::new(Code::Unavailable, "this process has the folder open, but does not respond")
        })?;
        let dialled = stream.set_nonblocking(true);
        let dialled = dialled.and_then(|()| AsyncConnection::from_std(stream));
        match dialled {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => {
                Err(Error::storage("connect to", &self.dir.join(connections::NAME), error))
            }
        }
    }

    fn open_files(&self) -> Result<Arc<Database>> {
        let options = Options { guest_server: None, read_only: true, ..self.options.clone() };
        options.open_database(&self.dir)
    }

    fn close(&self) -> Result<()> {
        let own = std::mem::replace(&mut *self.own.lock(), Own::Closed);
        match own {
            Own::Database(database) => database.close(),
            Own::Nothing | Own::Closed => Ok(()),
        }
    }
}
