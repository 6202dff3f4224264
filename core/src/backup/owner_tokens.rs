//! The tokens that a database writes into the file `owner` of its destinations. A clone of its folder has the same id
//! and generation, but lacks each token that the original has made since the copy.
//!
//! A single server makes random tokens, and remembers them. The nodes of a cluster share a destination, so they all
//! derive one token from the id of the cluster.

use std::path::PathBuf;

use crate::backup::BackupManager;
use crate::backup::direct::objects::sha256_hex;
use crate::disk::atomic_replace::replace_file;
use crate::disk::if_exists::read_if_exists;
use crate::error::Result;

/// A destination that is copied elsewhere has an earlier token. These are the tokens of about ten days.
const TOKENS_MAX: usize = 1000;
const TOKEN_LENGTH: usize = 16;
const FILE_BYTES_MAX: usize = 64 << 10;

impl BackupManager<'_> {
    /// Whether this folder, or its cluster, has made `token`.
    pub fn is_own_token(&self, token: &str) -> Result<bool> {
        Ok(self.cluster_token().as_deref() == Some(token)
            || self.stored_tokens()?.iter().any(|own| own == token))
    }

    /// The token that is to replace `current`. That one stays known, because the destination may never get the new one.
    pub fn next_token(&self, current: Option<&str>) -> Result<String> {
        if let Some(token) = self.cluster_token() {
            return Ok(token);
        }
        let host = &self.shard.env.host;
        let mut random = [0; 16];
        host.random.fill_snapshot_safe(&mut random);
        let token = token_from(&random);

        let mut tokens = self.stored_tokens()?;
        tokens.sort_by_key(|own| Some(own.as_str()) == current);
        tokens.push(token.clone());
        let newest = &tokens[tokens.len().saturating_sub(TOKENS_MAX)..];
        replace_file(&*host.vfs, &self.tokens_path(), newest.join("\n").as_bytes())?;
        Ok(token)
    }

    fn cluster_token(&self) -> Option<String> {
        let (_, member) = self.shard.restart_point_member_state()?;
        Some(token_from(&member.identity.cluster_id))
    }

    /// The file has one token in each line, and the newest one last.
    fn stored_tokens(&self) -> Result<Vec<String>> {
        let bytes = read_if_exists(&*self.shard.env.host.vfs, &self.tokens_path(), FILE_BYTES_MAX)?;
        Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).lines().map(str::to_owned).collect())
    }

    fn tokens_path(&self) -> PathBuf {
        self.shard.env.dir.join("global_metadata").join("backup_tokens")
    }
}

/// The token is a hash, because the id of a cluster is its secret.
fn token_from(source: &[u8]) -> String {
    sha256_hex(&[b"owner of backups", source].concat())[..TOKEN_LENGTH].to_owned()
}
