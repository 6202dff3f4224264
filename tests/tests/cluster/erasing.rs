//! Erased texts in a cluster. Each node removes them from its own files: ledger, indexes and Raft log. A node that was
//! away does so when it is back.

use std::path::PathBuf;

use blockdb::internals::raft::NodeId;
use blockdb::{EraseOptions, doc};
use blockdb_tests::simulation::file_search;

use super::{NODES, RECOVERY_TIMEOUT_MS, SimCluster, error_text, is_transient_group_error};

/// A text that is too irregular for LZ4 to encode any part of it as a repetition of other texts.
const MARKER_TEXT: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4-sJf2aUo6";
/// Number of records with the text.
const MARKED_RECORD_COUNT: u64 = 10;
/// Time within which the nodes must have removed the text, in milliseconds.
const REMOVAL_TIMEOUT_MS: u64 = 20_000;

impl SimCluster {
    /// Inserts a text on the leader and waits until all nodes have it in their files. Then erases it, and waits
    /// until it is in no file of any node. With `is_follower_down`, one follower is stopped during the erasure.
    pub fn erase_everywhere(&mut self, is_follower_down: bool) -> Result<(), String> {
        let leader = self.wait_for_leader()?;
        let letters = self.ready_db(leader).ok_or("the leader has stopped")?.collection("letters");
        for number in 0..MARKED_RECORD_COUNT {
            let document = doc! { "text": format!("{MARKER_TEXT} {number}"), "n": number as i64 };
            letters.insert((format!("marked-{number}"), document)).map_err(error_text)?;
            letters
                .insert((format!("other-{number}"), doc! { "text": "kept" }))
                .map_err(error_text)?;
        }
        self.advance_ms(200)?;
        self.check_marker_is_in_files(&["raft"])?;
        for _ in 0..8 {
            self.run_background_on_all_nodes()?;
        }
        self.check_marker_is_in_files(&["blockchain_", "by_text_"])?;

        let stopped_follower = NODES.into_iter().find(|node| is_follower_down && *node != leader);
        stopped_follower.into_iter().for_each(|node| self.crash(node, None));
        let keys: Vec<String> =
            (0..MARKED_RECORD_COUNT).map(|number| format!("marked-{number}")).collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let reason = "request 17".to_owned();
        let options = EraseOptions { reason, in_background: true, ..EraseOptions::default() };
        let erase_report = letters.erase(&keys, &options).map_err(error_text)?;
        if erase_report.records != MARKED_RECORD_COUNT {
            return Err(format!("erased {erase_report:?}"));
        }
        if let Some(node) = stopped_follower {
            // Meanwhile the others remove the text from their ledgers and indexes. Their logs keep it for the node.
            self.run_background_for(REMOVAL_TIMEOUT_MS / 2)?;
            self.start_node(node).map_err(error_text)?;
        }
        self.run_background_for(REMOVAL_TIMEOUT_MS)?;
        for node in NODES {
            let found = self.files_with_marker(node);
            if !found.is_empty() {
                return Err(format!("node {node} still has the text in {found:?}"));
            }
        }
        Ok(())
    }

    /// Drops an index whose tables contain the text. Each node must delete them, because no erasure reaches them any more.
    pub fn drop_index_everywhere(&mut self) -> Result<(), String> {
        let leader = self.wait_for_leader()?;
        let letters = self.ready_db(leader).ok_or("the leader has stopped")?.collection("letters");
        letters.insert(("marked", doc! { "text": MARKER_TEXT })).map_err(error_text)?;
        letters.seal().map_err(error_text)?;
        self.run_background_for(2_000)?;
        self.check_marker_is_in_files(&["by_text_"])?;
        letters.drop_index("by_text").map_err(error_text)?;
        self.run_background_for(2_000)?;
        let is_index_file = |path: &PathBuf| path.to_string_lossy().contains("by_text_");
        match NODES.into_iter().find(|node| self.files_with_marker(*node).iter().any(is_index_file))
        {
            Some(node) => Err(format!("node {node} still has tables of the index")),
            None => Ok(()),
        }
    }

    fn files_with_marker(&self, node: NodeId) -> Vec<PathBuf> {
        file_search::files_containing_text(&self.machines[&node].disk, MARKER_TEXT)
    }

    /// Checks that each node has the text in files whose paths contain `path_parts`.
    fn check_marker_is_in_files(&self, path_parts: &[&str]) -> Result<(), String> {
        for node in NODES {
            let found = self.files_with_marker(node);
            let is_in = |part: &str| found.iter().any(|path| path.to_string_lossy().contains(part));
            if let Some(part) = path_parts.iter().find(|part| !is_in(part)) {
                return Err(format!("node {node} has the text in no {part}, only in {found:?}"));
            }
        }
        Ok(())
    }

    pub(super) fn wait_for_leader(&mut self) -> Result<NodeId, String> {
        while self.now_us < RECOVERY_TIMEOUT_MS * 1000 {
            self.advance_ms(100)?;
            if let Some(leader) = NODES.into_iter().find(|node| self.is_leader(*node)) {
                return Ok(leader);
            }
        }
        Err("no node leads".to_owned())
    }

    /// Lets time pass while all nodes do their background work.
    fn run_background_for(&mut self, ms: u64) -> Result<(), String> {
        (0..ms / 250).try_for_each(|_| self.run_background_on_all_nodes())
    }

    /// Lets each node do its background work, write its memtables to tables, and make a restart point.
    pub(super) fn run_background_on_all_nodes(&mut self) -> Result<(), String> {
        self.advance_ms(250)?;
        for node in NODES {
            let Some(db) = self.ready_db(node).cloned() else { continue };
            let shard = &db.database().shard;
            let result = db
                .rotate_memtable("letters")
                .and_then(|()| shard.run_background())
                .and_then(|()| shard.make_restart_point());
            match result {
                Err(error) if !is_transient_group_error(&error) => {
                    return Err(format!("node {node}: {error}"));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
