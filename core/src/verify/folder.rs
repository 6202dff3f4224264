//! Verifies the files outside the collections' ledgers and tables: rendered texts, statistics and key files.
//! A rendered text is a TOML file that is generated from the system collection. Unknown files are reported.

use std::path::Path;

use crate::collection::metadata_toml::metadata_toml;
use crate::collection::{CollectionDescriptor, SYSTEM_COLLECTION_NAME};
use crate::database::groups::GROUPS_FOLDER;
use crate::disk::if_exists::if_exists;
use crate::document::Document;
use crate::error::{IoResultExt, Result};
use crate::ledger::LedgerBodySlot;
use crate::shard::background::{statistics, toml_files};
use crate::shard::state::{CollectionView, ShardState};
use crate::verify::signatures::KnownKeys;
use crate::verify::{Fault, Verification, VerifyReport, add_fault_once, error_to_fault};

impl Verification<'_> {
    /// Verifies the files outside the collections' ledgers and tables.
    pub(crate) fn verify_folder(&self, keys: &KnownKeys, report: &mut VerifyReport) -> Result<()> {
        let state = self.shard.snapshot();
        let env = &self.shard.env;
        self.verify_key_files(keys, report)?;
        if self.shard.env.has_external_writer {
            report.not_checked.push("the log and rendered files: a writer is running".to_owned());
            return Ok(());
        }
        let path = statistics::path(&env.dir, env.shard_number);
        if let Some(bytes) = self.shard.env.read_file(&path)?
            && let Err(error) =
                statistics::decode(&bytes, env.system_collection_id, env.shard_number, &path)
        {
            report.faults.push(Fault { collection: None, ..error_to_fault("", &path, error)? });
        }
        let owned_views = state
            .collections
            .values()
            .filter(|view| view.descriptor.status.is_owned_by_this_group());
        for view in owned_views.filter(|view| view.collection.id != state.system_collection_id) {
            let path = view.collection.dir.join("metadata.toml");
            let text = metadata_toml(&view.descriptor);
            self.verify_rendered_file(&path, &text, Some(view), report)?;
        }
        let (path, text) = toml_files::render_collections_toml(env, &state);
        self.verify_rendered_file(&path, &text, None, report)?;
        for dir in [env.dir.clone(), env.dir.join("collections"), env.dir.join("global_metadata")] {
            self.report_unknown_files(&dir, &state, report)?;
        }
        Ok(())
    }

    fn verify_rendered_file(
        &self,
        path: &Path,
        expected: &str,
        view: Option<&CollectionView>,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let actual = self.shard.env.read_file(path)?;
        if actual.as_deref() == Some(expected.as_bytes()) {
            return Ok(());
        }
        // A crash may leave an older text, which the next open replaces. After a clean close the
        // file always exists. It can still be old, if a process was killed after renaming it and a
        // later power loss undid the rename.
        let may_have_crashed =
            self.is_open_for_writing() || !self.database.is_unchanged_since_close();
        let may_be_stale = may_have_crashed || (actual.is_some() && view.is_some());
        if may_be_stale {
            match self.is_stale_rendering(actual.as_deref(), view) {
                Ok(true) => {
                    report.not_checked.push(format!("{} is older than its record", path.display()));
                    return Ok(());
                }
                Ok(false) => {}
                Err(error) => {
                    add_fault_once(SYSTEM_COLLECTION_NAME, path, error, &mut report.faults)?
                }
            }
        }
        let offset = actual.as_deref().map(|actual| {
            let common_prefix = actual.iter().zip(expected.as_bytes()).take_while(|(a, b)| a == b);
            common_prefix.count() as u64
        });
        let detail = match offset {
            Some(_) => "the rendered file differs from the system collection",
            None => "the rendered file is missing",
        };
        let collection = view.map(|view| view.descriptor.name.clone());
        report.faults.push(Fault { offset, collection, ..Fault::new(path, detail) });
        Ok(())
    }

    /// Whether the text is missing or was rendered from an earlier revision of the descriptor.
    /// `collections.toml` combines revisions of many descriptors, so it is assumed to be old without a comparison.
    fn is_stale_rendering(
        &self,
        actual: Option<&[u8]>,
        view: Option<&CollectionView>,
    ) -> Result<bool> {
        let (Some(actual), Some(view)) = (actual, view) else { return Ok(true) };
        let state = self.shard.snapshot();
        let system = &state.collections[&state.system_collection_id];
        for leaf in system.history(view.descriptor.key().as_bytes())? {
            if let LedgerBodySlot::Live { body, .. } = leaf.body_slot {
                let descriptor =
                    CollectionDescriptor::from_document(&Document::from_canonical(body)?)?;
                if metadata_toml(&descriptor).as_bytes() == actual {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn report_unknown_files(
        &self,
        dir: &Path,
        state: &ShardState,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let known_names = [
            "LOCK",
            crate::shard::clock::CLOCK_FILE,
            crate::database::folder_lock::SERVER_LOCK_FILE,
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
            "backup_claims",
            "backups",
            crate::archive::OWNERSHIP_CLAIMS_FILE,
            crate::archive::ARCHIVE_SETTINGS_FILE,
            crate::archive::RESERVED_SPACE_FILE,
            crate::disk::reserve::RESERVE_DIR,
            crate::disk::reserve::SINGLE_RESERVE_FILE,
        ];
        let Some(entries) = if_exists(self.shard.env.host.vfs.list(dir)).during("list", dir)?
        else {
            report.faults.push(Fault::new(dir, "the folder is missing"));
            return Ok(());
        };
        for entry in entries {
            let is_collection = state.collections.keys().any(|id| id.folder_name() == entry.name);
            let is_group =
                entry.name == GROUPS_FOLDER && !self.shard.sealer.lock().other_groups.is_empty();
            if is_collection || is_group || known_names.contains(&entry.name.as_str()) {
                continue;
            }
            let detail = match entry.name.as_str() {
                "raft" => "the log of a node of a cluster",
                "ended" => "notes that this node of a cluster must not run any more",
                "activity" => "the usual activity that a server has learned; its start checks it",
                _ => "not a file of BlockDB",
            };
            let path = dir.join(&entry.name);
            report.not_checked.push(format!("{}: {detail}", path.display()));
        }
        Ok(())
    }
}
