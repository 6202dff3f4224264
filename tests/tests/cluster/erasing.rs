//! Erased texts in a cluster. Each node removes them from its own files: ledger, indexes and Raft log. A node that was
//! away does so when it is back.

use std::path::PathBuf;

use blockdb::internals::raft::NodeId;
use blockdb::{EraseOptions, doc};
use blockdb_tests::simulation::file_search;

use super::{HEALED_MS, NODES, World, is_of_group, text};

/// A text that is too irregular for LZ4 to encode any part of it as a repetition of other texts.
const MARK: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4-sJf2aUo6";
/// Number of records with the text.
const MARKED: u64 = 10;
/// Time within which the nodes must have removed the text, in milliseconds.
const REMOVED_MS: u64 = 20_000;

impl World {
    /// Inserts a text on the leader and waits until all nodes have it in their files. Then erases it, while one of the
    /// other nodes `is_away` or not, and waits until it is in no file of any node.
    pub fn erase_everywhere(&mut self, is_away: bool) -> Result<(), String> {
        let leader = self.wait_for_leader()?;
        let letters = self.ready(leader).ok_or("the leader has stopped")?.collection("letters");
        for number in 0..MARKED {
            let document = doc! { "text": format!("{MARK} {number}"), "n": number as i64 };
            letters.insert((format!("marked-{number}"), document)).map_err(text)?;
            letters.insert((format!("other-{number}"), doc! { "text": "kept" })).map_err(text)?;
        }
        self.pass(200)?;
        self.check_places(&["raft"])?;
        for _ in 0..8 {
            self.work_everywhere()?;
        }
        self.check_places(&["blockchain_", "by_text_"])?;

        let away = NODES.into_iter().find(|node| is_away && *node != leader);
        away.into_iter().for_each(|node| self.crash(node, None));
        let keys: Vec<String> = (0..MARKED).map(|number| format!("marked-{number}")).collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let reason = "request 17".to_owned();
        let options = EraseOptions { reason, in_background: true, ..EraseOptions::default() };
        let erased = letters.erase(&keys, &options).map_err(text)?;
        if erased.records != MARKED {
            return Err(format!("erased {erased:?}"));
        }
        if let Some(node) = away {
            // Meanwhile the others remove the text from their ledgers and indexes. Their logs keep it for the node.
            self.work_for(REMOVED_MS / 2)?;
            self.start(node).map_err(text)?;
        }
        self.work_for(REMOVED_MS)?;
        for node in NODES {
            let found = self.files_with_mark(node);
            if !found.is_empty() {
                return Err(format!("node {node} still has the text in {found:?}"));
            }
        }
        Ok(())
    }

    /// Drops an index whose tables contain the text. Each node must delete them, because no erasure reaches them any more.
    pub fn drop_index_everywhere(&mut self) -> Result<(), String> {
        let leader = self.wait_for_leader()?;
        let letters = self.ready(leader).ok_or("the leader has stopped")?.collection("letters");
        letters.insert(("marked", doc! { "text": MARK })).map_err(text)?;
        letters.seal().map_err(text)?;
        self.work_for(2_000)?;
        self.check_places(&["by_text_"])?;
        letters.drop_index("by_text").map_err(text)?;
        self.work_for(2_000)?;
        let is_of_index = |path: &PathBuf| path.to_string_lossy().contains("by_text_");
        match NODES.into_iter().find(|node| self.files_with_mark(*node).iter().any(is_of_index)) {
            Some(node) => Err(format!("node {node} still has tables of the index")),
            None => Ok(()),
        }
    }

    fn files_with_mark(&self, node: NodeId) -> Vec<PathBuf> {
        file_search::files_with(&self.seats[&node].disk, MARK)
    }

    /// Checks that each node has the text in files whose paths contain `parts`.
    fn check_places(&self, parts: &[&str]) -> Result<(), String> {
        for node in NODES {
            let found = self.files_with_mark(node);
            let is_in = |part: &str| found.iter().any(|path| path.to_string_lossy().contains(part));
            if let Some(part) = parts.iter().find(|part| !is_in(part)) {
                return Err(format!("node {node} has the text in no {part}, only in {found:?}"));
            }
        }
        Ok(())
    }

    pub(super) fn wait_for_leader(&mut self) -> Result<NodeId, String> {
        while self.now_us < HEALED_MS * 1000 {
            self.pass(100)?;
            if let Some(leader) = NODES.into_iter().find(|node| self.leads(*node)) {
                return Ok(leader);
            }
        }
        Err("no node leads".to_owned())
    }

    /// Lets time pass while all nodes do their background work.
    fn work_for(&mut self, ms: u64) -> Result<(), String> {
        (0..ms / 250).try_for_each(|_| self.work_everywhere())
    }

    /// Lets each node do its background work, write its memtables to tables, and make a restart point.
    fn work_everywhere(&mut self) -> Result<(), String> {
        self.pass(250)?;
        for node in NODES {
            let Some(db) = self.ready(node).cloned() else { continue };
            let shard = &db.database().shard;
            let worked = db
                .rotate("letters")
                .and_then(|()| shard.run_background())
                .and_then(|()| shard.make_restart_point());
            match worked {
                Err(error) if !is_of_group(&error) => return Err(format!("node {node}: {error}")),
                _ => {}
            }
        }
        Ok(())
    }
}
