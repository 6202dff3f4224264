//! Opens the database of a command. Commands take part in a shared folder like any program: they use the process that shares
//! it, and a command that writes for a while shares the folder itself. Otherwise, commands that only read change no byte, and
//! work while another process writes. If `--db` is a URL, the same commands use the server.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use blockdb::unstable::local_clients::ProcessKind;
use blockdb::{Code, Db, Error, Options, Result};
use blockdb_command::open::NOT_SHARED_NOTE;
pub use blockdb_command::open::{check_is_folder_path, key_source};

use crate::args::Cli;
use crate::exit::{CommandFailure, CommandResult};
use crate::output::{OutputFormat, print_note};

/// How long a command has the folder open before it serves other processes. Until then they wait, and short commands do not
/// pay for starting a server.
const SHARING_DELAY: Duration = Duration::from_millis(250);

impl Cli {
    /// Opens the existing database for reading. If another process shares the folder, the result is its client.
    pub fn open_for_reading(&self) -> Result<Db> {
        #[cfg(feature = "server")]
        if let Some(node) = self.connect_to_node_for_read()? {
            return Ok(node);
        }
        #[cfg(feature = "server")]
        if self.stored_signing_keys_dir().is_some() {
            match self.with_sharing(self.with_command_options(self.options()?)?)?.join(&self.db) {
                Ok(Some(db)) => return Ok(db),
                Ok(None) => {}
                // That process does not respond, or this user may only read. The files have the same records.
                Err(error) if [Code::Locked, Code::StorageFailed].contains(&error.code()) => {}
                Err(error) => return Err(error),
            }
        }
        self.open_read_only_or_connect()
    }

    /// Like [`Cli::open_for_reading`], for a read that outlasts the processes that share a folder.
    pub fn open_files_or_node(&self) -> Result<Db> {
        #[cfg(feature = "server")]
        if let Some(node) = self.connect_to_node_for_read()? {
            return Ok(node);
        }
        self.open_read_only_or_connect()
    }

    /// Like [`Cli::open_for_reading`], but reads the files of a shared folder too. So the result does not depend on another process,
    /// and has [`Db::database`] unless `--db` is a URL.
    pub fn open_read_only_or_connect(&self) -> Result<Db> {
        let options = self.options()?.process_kind(ProcessKind::Command);
        let db = self.open(options.create(false).read_only(true))?;
        for warning in db.recovery().into_iter().flat_map(|report| &report.warnings) {
            print_note(self.output, warning);
        }
        Ok(db)
    }

    /// Opens the existing database for writing, runs `action` and closes it. If another process shares the folder,
    /// `action` runs as a client of that process.
    pub fn run_with_write_access<T>(
        &self,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        self.run_write_with_options(self.write_options()?.create(false), action)
    }

    /// Like [`Cli::run_with_write_access`], with options that are built from those of `write_options`. They can create the database.
    pub fn run_write_with_options<T>(
        &self,
        options: Options,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        let options = self.with_sharing(options)?;
        self.run_on_node_or_open(options.clone(), |db| self.while_sharing(&options, db, action))
    }

    /// Like [`Cli::run_with_write_access`], but waits until no other process has the folder open. So `action` can use [`Db::database`]
    /// unless `--db` is a URL.
    pub fn run_with_exclusive_access<T>(
        &self,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        self.open_and_run(self.write_options()?.create(false), action)
    }

    /// Like [`Cli::run_with_write_access`], for a single call that writes. This needs fewer syncs, and never serves other processes.
    pub fn run_single_write<T>(
        &self,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        self.run_on_node_or_open(
            self.with_sharing(self.write_options()?.create(false).for_one_write())?,
            action,
        )
    }

    /// Returns a result that needs signatures. `try_read_only` tries to produce it with read access, and returns
    /// `None` if a block or a signature is still missing. In this case `sign` runs with write access. If the database
    /// cannot be opened for writing, because another process has it open or it is read-only, `sign` runs with read
    /// access and returns the last signed state.
    pub fn read_or_sign_if_needed<T>(
        &self,
        try_read_only: impl FnOnce(&Db) -> Result<Option<T>>,
        sign: impl FnOnce(&Db) -> Result<T>,
    ) -> CommandResult<T> {
        let reader = self.open_for_reading()?;
        if !reader.is_embedded() {
            return Ok(sign(&reader)?);
        }
        if let Some(proof) = try_read_only(&reader)? {
            return Ok(proof);
        }
        let print_unsigned_note = |error: &Error| {
            let consequence = "nothing can be signed now, so this is the last signed state";
            print_note(self.output, &format!("{}; {consequence}", error.detail_with_place()));
        };
        if let Err(error) = self.check_os_user() {
            print_unsigned_note(&error);
            return Ok(sign(&reader)?);
        }
        // By default this does not wait for the lock. If a program holds it, the result is the last signed state.
        let wait_ms = u64::from(self.wait.unwrap_or(0)) * 1000;
        let options = self.with_sharing(self.write_options()?.create(false).wait_ms(wait_ms))?;
        match self.open(options.clone()) {
            Ok(db) => {
                drop(reader);
                self.run_and_close(&db, |db| self.while_sharing(&options, db, |db| Ok(sign(db)?)))
            }
            Err(error) if is_write_denied(&error) => {
                print_unsigned_note(&error);
                Ok(sign(&reader)?)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// [`Cli::read_or_sign_if_needed`] for a proof that is complete up to a time. If read access gives a proof that `is_stale`,
    /// `sign` makes a newer one. If that fails, the stale proof is returned.
    pub fn read_fresh_or_sign<T>(
        &self,
        try_read_only: impl FnOnce(&Db) -> Result<Option<T>>,
        is_stale: impl FnOnce(&T) -> bool,
        sign: impl FnOnce(&Db) -> Result<T>,
    ) -> CommandResult<T> {
        let mut stale_proof = None;
        let read_if_fresh = |db: &Db| {
            stale_proof = try_read_only(db)?;
            Ok(stale_proof.take_if(|proof| !is_stale(proof)))
        };
        match (self.read_or_sign_if_needed(read_if_fresh, sign), stale_proof) {
            (Err(CommandFailure::Error(error)), Some(stale_proof)) => {
                let consequence = "so the proof is complete only up to the last leaf of the log";
                print_note(self.output, &format!("{}; {consequence}", error.detail_with_place()));
                Ok(stale_proof)
            }
            (result, _) => result,
        }
    }

    /// The folder of the signing keys, if the database stores them itself.
    pub fn stored_signing_keys_dir(&self) -> Option<PathBuf> {
        let has_external_keys = self.signing_key.is_some() || self.signing_command.is_some();
        let folder = self.folder().ok().filter(|_| !has_external_keys)?;
        Some(folder.join("global_metadata").join("keys"))
    }

    /// Enables sharing of the folder in `options`, unless the command line names signing keys. Another process would
    /// not use these keys.
    fn with_sharing(&self, options: Options) -> Result<Options> {
        #[cfg(feature = "server")]
        if self.stored_signing_keys_dir().is_some() {
            return blockdb_server::shared(options);
        }
        Ok(options)
    }

    /// Runs `action`. If it takes longer than `SHARING_DELAY`, other processes can use `db` meanwhile.
    fn while_sharing<T>(
        &self,
        options: &Options,
        db: &Db,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        if !db.is_embedded() {
            return action(db);
        }
        std::thread::scope(|scope| {
            // Nothing is sent. The channel closes when `action` has ended.
            let (_done_sender, done_receiver) = channel::<()>();
            let serve_after_delay = move || {
                if done_receiver.recv_timeout(SHARING_DELAY) == Err(RecvTimeoutError::Timeout) {
                    self.serve_local_clients(options, db);
                }
            };
            if let Err(error) = std::thread::Builder::new().spawn_scoped(scope, serve_after_delay) {
                print_note(
                    self.output,
                    &format!("{NOT_SHARED_NOTE}: cannot start a thread: {error}"),
                );
            }
            action(db)
        })
    }

    fn open_and_run<T>(
        &self,
        options: Options,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        self.run_and_close(&self.open(options)?, action)
    }

    /// Like `open_and_run`, but connects to the cluster node that runs in the folder, if there is one.
    fn run_on_node_or_open<T>(
        &self,
        options: Options,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        #[cfg(feature = "server")]
        if let Some(node) = self.connect_to_node()? {
            return self.run_and_close(&node, action).map_err(|failure| match failure {
                CommandFailure::Error(error) if error.code() == Code::PermissionDenied => {
                    error.note("a running node needs a token with this permission; name one with --token-file").into()
                }
                other => other,
            });
        }
        self.open_and_run(options, action)
    }

    fn run_and_close<T>(
        &self,
        db: &Db,
        action: impl FnOnce(&Db) -> CommandResult<T>,
    ) -> CommandResult<T> {
        report_recovery(db, self.output);
        if !db.can_sign() {
            print_note(
                self.output,
                "the signing key is missing: nothing is signed until the database is opened with \
                 --signing-key or --signing-command",
            );
        }
        let result = action(db)?;
        db.close()?;
        Ok(result)
    }
}

/// Whether the database cannot be opened for writing because another process has it open, or because it is read-only.
fn is_write_denied(error: &Error) -> bool {
    let source = std::error::Error::source(error);
    let kind = source.and_then(|source| source.downcast_ref::<std::io::Error>());
    let kind = kind.map(std::io::Error::kind);
    let denied_kinds = [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem];
    error.code() == Code::Locked || kind.is_some_and(|kind| denied_kinds.contains(&kind))
}

/// Reports recovery after an unclean shutdown, and warnings.
fn report_recovery(db: &Db, format: OutputFormat) {
    let Some(report) = db.recovery() else { return };
    if !report.created && !report.clean {
        print_note(
            format,
            &format!(
                "the database was not closed properly; {} log entries were replayed, with {} records \
                 that were not in a block yet",
                report.entries_replayed, report.records_replayed
            ),
        );
    }
    for warning in &report.warnings {
        print_note(format, warning);
    }
}
