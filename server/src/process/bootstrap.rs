//! Makes a single server the first node of a cluster. A running server holds the lock of its database, so
//! `blockdb cluster invite` asks it with a file next to its settings.

use std::path::{Path, PathBuf};

use blockdb::unstable::node::cluster_bootstrap;
use blockdb::unstable::node::members::MemberAddresses;
use blockdb::unstable::system::{RealVfs, Vfs, if_exists, read_if_exists};
use blockdb::{Error, Options, Result};
use serde::{Deserialize, Serialize};

use crate::config::ConfigSources;

/// A request has two addresses.
const REQUEST_BYTES_MAX: usize = 4096;

/// The host and the ports under which others reach a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddresses {
    /// For clients.
    pub client: String,
    /// For other nodes.
    pub peer: String,
}

impl NodeAddresses {
    /// Makes the closed database in `dir` node 1 of a new cluster.
    pub(crate) fn bootstrap_cluster(&self, options: &Options, dir: &Path) -> Result<()> {
        cluster_bootstrap::bootstrap_cluster(
            options,
            &[(dir.to_owned(), MemberAddresses::new(&self.peer, &self.client)?)],
        )
    }
}

/// The file that asks the server with these `settings_path` to become a node.
pub(crate) fn bootstrap_request_file(settings_path: &Path) -> PathBuf {
    settings_path.with_file_name("first-node.json")
}

/// Removes and returns the request for a server that listens on `port`, if there is one.
pub(super) fn take_bootstrap_request(
    sources: &ConfigSources,
    port: u16,
) -> Result<Option<NodeAddresses>> {
    let Some(path) = sources.file.as_deref().map(bootstrap_request_file) else { return Ok(None) };
    let Some(bytes) = read_if_exists(&RealVfs, &path, REQUEST_BYTES_MAX)? else { return Ok(None) };
    let addresses: NodeAddresses = serde_json::from_slice(&bytes)
        .map_err(|error| Error::invalid(format!("{} is invalid: {error}", path.display())))?;
    if !addresses.client.ends_with(&format!(":{port}")) {
        return Err(Error::invalid(format!(
            "it listens on port {port}, but its settings give {}; put its address into server.listen",
            addresses.client
        )));
    }
    // The server must not stop for settings with which it cannot start again.
    sources.load()?;
    let removed =
        if_exists(RealVfs.unlink(&path)).map_err(|error| Error::storage("remove", &path, error))?;
    Ok(removed.map(|()| addresses))
}
