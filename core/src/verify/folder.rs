//! Verifies the files outside the collections' ledgers and tables: rendered texts, statistics and
//! key files. Unknown files in the database folder are reported.

use std::path::Path;

use crate::collection::render::metadata_toml;
use crate::collection::{Descriptor, SYSTEM_NAME};
use crate::database::groups::GROUPS;
use crate::disk::found::found;
use crate::document::Document;
use crate::error::{Result, Storage};
use crate::ledger::Slot;
use crate::shard::background::{rendering, statistics};
use crate::shard::state::{ShardState, View};
use crate::verify::signatures::KnownKeys;
use crate::verify::{Fault, Verification, VerifyReport, add_error, of_error};

impl Verification<'_> {
    /// Verifies the files outside the collections' ledgers and tables.
    pub(crate) fn verify_folder(&self, keys: &KnownKeys, report: &mut VerifyReport) -> Result<()> {
        let state = self.shard.snapshot();
        let env = &self.shard.env;
        self.verify_key_files(keys, report)?;
        if self.shard.env.beside_writer {
            report.not_checked.push("the log and rendered files: a writer is running".to_owned());
            return Ok(());
        }
        let path = statistics::path(&env.dir, env.shard_number);
        if let Some(bytes) = self.shard.env.read_file(&path)?
            && let Err(error) = statistics::decode(&bytes, env.database_id, env.shard_number, &path)
        {
            report.faults.push(Fault { collection: None, ..of_error("", &path, error)? });
        }
        let own = state.collections.values().filter(|view| view.descriptor.status.is_own());
        for view in own.filter(|view| view.collection.id != state.system) {
            let path = view.collection.dir.join("metadata.toml");
            let text = metadata_toml(&view.descriptor);
            self.verify_rendered(&path, &text, Some(view), report)?;
        }
        let (path, text) = rendering::registry(env, &state);
        self.verify_rendered(&path, &text, None, report)?;
        for dir in [env.dir.clone(), env.dir.join("collections"), env.dir.join("global_metadata")] {
            self.note_unknown(&dir, &state, report)?;
        }
        Ok(())
    }

    fn verify_rendered(
        &self,
        path: &Path,
        expected: &str,
        view: Option<&View>,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let found = self.shard.env.read_file(path)?;
        if found.as_deref() == Some(expected.as_bytes()) {
            return Ok(());
        }
        // A crash may leave an older text, which the next open replaces. After a clean close the
        // file always exists. It can still be old, if a process was killed after renaming it and a
        // later power loss undid the rename.
        let crashed = self.writes_live() || !self.database.is_untouched();
        let stale = crashed || (found.is_some() && view.is_some());
        if stale {
            match self.is_older_text(found.as_deref(), view) {
                Ok(true) => {
                    report.not_checked.push(format!("{} is older than its record", path.display()));
                    return Ok(());
                }
                Ok(false) => {}
                Err(error) => add_error(SYSTEM_NAME, path, error, &mut report.faults)?,
            }
        }
        let offset = found.as_deref().map(|found| {
            let same = found.iter().zip(expected.as_bytes()).take_while(|(a, b)| a == b);
            same.count() as u64
        });
        let what = match offset {
            Some(_) => "the rendered file differs from the system collection",
            None => "the rendered file is missing",
        };
        let collection = view.map(|view| view.descriptor.name.clone());
        report.faults.push(Fault { offset, collection, ..Fault::new(path, what) });
        Ok(())
    }

    /// Whether the text is missing or was rendered from an earlier revision of the descriptor. The
    /// registry combines revisions of many descriptors, so it is assumed to be old without a
    /// comparison.
    fn is_older_text(&self, found: Option<&[u8]>, view: Option<&View>) -> Result<bool> {
        let (Some(found), Some(view)) = (found, view) else { return Ok(true) };
        let state = self.shard.snapshot();
        let system = &state.collections[&state.system];
        for leaf in system.history(view.descriptor.key().as_bytes())? {
            if let Slot::Live { body, .. } = leaf.slot {
                let descriptor = Descriptor::from_document(&Document::from_canonical(body)?)?;
                if metadata_toml(&descriptor).as_bytes() == found {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn note_unknown(
        &self,
        dir: &Path,
        state: &ShardState,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let known = [
            "LOCK",
            crate::shard::clock::CLOCK_FILE,
            crate::database::folder_lock::SERVER_LOCK,
            "SOCKET",
            "log",
            "shard",
            "collections",
            "global_metadata",
            "collections.toml",
            "cluster_config.toml",
            "encryption",
            "encryption.copy",
            "keys",
            "admin.token",
            "backups",
            crate::archive::CLAIMS_FILE,
            crate::archive::SETTINGS_FILE,
            crate::archive::SPARE_FILE,
        ];
        let Some(entries) = found(self.shard.env.host.vfs.list(dir)).during("list", dir)? else {
            report.faults.push(Fault::new(dir, "the folder is missing"));
            return Ok(());
        };
        for entry in entries {
            let is_collection = state.collections.keys().any(|id| id.folder() == entry.name);
            let is_group = entry.name == GROUPS && !self.shard.sealer.lock().groups.is_empty();
            if is_collection || is_group || known.contains(&entry.name.as_str()) {
                continue;
            }
            let what = match entry.name.as_str() {
                "raft" => "the log of a node of a cluster",
                "ended" => "notes that this node of a cluster must not run any more",
                "activity" => "the usual activity that a server has learned; its start checks it",
                _ => "not a file of BlockDB",
            };
            let path = dir.join(&entry.name);
            report.not_checked.push(format!("{}: {what}", path.display()));
        }
        Ok(())
    }
}
