//! Opens the database of an app or of a single server for reading if the disk is too full to open it for writing.

use std::path::Path;
use std::sync::Arc;

use crate::database::local_clients::ProcessKind;
use crate::database::{Database, Options};
use crate::error::{Code, Result};

/// The warning and the error of a database that was opened on a full disk.
pub(super) const DISK_FULL_MESSAGE: &str = "the disk was full when the database was opened, so it only serves reads; \
    free some space, then close it and open it again. A snapshot of the volume keeps the space of deleted files";

impl Options {
    pub(super) fn open_or_read_only_if_full(&self, dir: &Path) -> Result<Arc<Database>> {
        let is_server = matches!(self.process_kind, ProcessKind::Server { .. });
        // An app that shares its folder has to write for its local clients, and a node has to write for its cluster.
        let can_serve_reads = match is_server {
            true => !self.is_cluster_member,
            false => self.is_mobile_app && self.local_client_server.is_none(),
        };
        let full_error = match Database::open(dir, self) {
            Err(error) if error.code() == Code::StorageFull && can_serve_reads => error,
            result => return result,
        };
        let read_only_options = Options { read_only: true, is_disk_full: true, ..self.clone() };
        Database::open(dir, &read_only_options).map_err(|error| match error.code() {
            Code::NotFound => full_error,
            _ => error,
        })
    }
}
