//! The faults that samples have found, and the damaged files that the engine has found while it used them. They raise
//! the alert `integrity_failure`. Each ends when its file is repaired or deleted, or when a whole pass over its
//! collection, which began later, has not found it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use blockdb::unstable::backups::is_archive_object;
use blockdb::unstable::{DamagedFile, Database, VerificationPasses};
use blockdb::{Db, Fault};

/// Faults that are kept for health reports. `blockdb verify` lists all.
const FAULTS_MAX: usize = 10;

/// The open faults of a server.
#[derive(Debug, Default)]
pub struct OpenFaults {
    /// The faults that samples have found, at most [`FAULTS_MAX`].
    faults: Vec<Fault>,
    /// The damaged and repaired files that the engines reported in the last round.
    damaged_files: Vec<DamagedFile>,
    /// By the folder of a collection: the files with faults from before its current pass, which this pass has not
    /// found.
    unconfirmed_files: BTreeMap<PathBuf, BTreeSet<PathBuf>>,
    /// The replicas of further groups in the last round, by folder.
    replicas: BTreeMap<PathBuf, Weak<Database>>,
}

impl OpenFaults {
    /// Adds the results of a sample of `databases`.
    pub fn add(&mut self, new_faults: &[Fault], passes: &VerificationPasses, databases: &[Db]) {
        for (name, dir) in &passes.started_collections {
            let faults = self.faults.iter().filter(|fault| fault.collection.as_ref() == Some(name));
            let damaged = self.damaged_files.iter().filter(|damage| !damage.is_repaired);
            // A pass does not read the generated TOML files.
            let is_local = |file: &Path| {
                file.starts_with(dir)
                    && file.extension().is_none_or(|extension| extension != "toml")
            };
            // The names of archived objects have the id of their collection as one part.
            let id = dir.file_name().and_then(|name| name.to_str()?.strip_prefix("col_"));
            let is_covered_by_pass =
                |file: &&PathBuf| is_local(file) || file.iter().any(|part| part.to_str() == id);
            let damaged = damaged.map(|damage| &damage.file).filter(is_covered_by_pass);
            let files = faults.map(|fault| &fault.file).chain(damaged).cloned().collect();
            self.unconfirmed_files.insert(dir.clone(), files);
        }
        for fault in new_faults {
            self.unconfirmed_files.values_mut().for_each(|files| drop(files.take(&fault.file)));
            self.record(fault);
        }
        for dir in &passes.finished_dirs {
            for file in self.unconfirmed_files.remove(dir).unwrap_or_default() {
                self.clear_file(&file, databases);
            }
        }
        self.unconfirmed_files.retain(|_, files| !files.is_empty());
    }

    /// Logs a fault and keeps it, unless an earlier pass has found it.
    fn record(&mut self, fault: &Fault) {
        let location = |fault: &Fault| (fault.file.clone(), fault.offset);
        if self.faults.iter().any(|known| location(known) == location(fault)) {
            return;
        }
        let file = fault.file.display();
        let description = &fault.what;
        tracing::error!(%file, offset = fault.offset, block = fault.block, "{description}");
        if self.faults.len() < FAULTS_MAX {
            self.faults.push(fault.clone());
        }
    }

    /// Forgets the faults of a file that has passed verification. A repaired file stays in the list of repaired files.
    fn clear_file(&mut self, file: &Path, databases: &[Db]) {
        self.faults.retain(|fault| fault.file != *file);
        for database in databases.iter().map(|db| db.database()) {
            if database
                .damaged_files()
                .iter()
                .any(|damage| damage.file == *file && !damage.is_repaired)
            {
                tracing::info!(file = %file.display(), "a complete verification finds no fault any more");
                database.forget_damage(file);
            }
        }
    }

    /// Logs newly damaged and newly repaired files of `databases`, and keeps the list. Forgets the faults of replicas
    /// that have ended: their files are gone, or are verified again.
    pub fn refresh(&mut self, databases: &[Db]) {
        let engines = || databases.iter().map(Db::database);
        let replicas = engines().skip(1).map(|it| (it.dir().to_owned(), Arc::downgrade(it)));
        for (dir, previous_replica) in std::mem::replace(&mut self.replicas, replicas.collect()) {
            if !self
                .replicas
                .get(&dir)
                .is_some_and(|current_replica| current_replica.ptr_eq(&previous_replica))
            {
                self.faults.retain(|fault| !fault.file.starts_with(&dir));
            }
        }
        for database in engines() {
            // The files of a collection that has moved to another group are deleted.
            self.faults.retain(|fault| !database.belongs_to_removed_collection(&fault.file));
        }
        let damages: Vec<DamagedFile> = engines().flat_map(|it| it.damaged_files()).collect();
        for damage in damages.iter().filter(|damage| !self.damaged_files.contains(damage)) {
            let file = damage.file.display();
            let description = &damage.what;
            match damage.is_repaired {
                true => {
                    tracing::warn!(%file, "the damaged file was repaired; check the disk and the memory");
                    self.faults.retain(|fault| fault.file != damage.file);
                }
                false => tracing::error!(%file, offset = damage.offset, "{description}"),
            }
        }
        self.damaged_files = damages;
    }

    /// The text of the alert about repaired files.
    pub fn repair_alert(&self) -> Option<String> {
        let repaired = || self.damaged_files.iter().filter(|damage| damage.is_repaired);
        let last = repaired().next_back()?;
        Some(format!(
            "{} damaged files were repaired since the start, the last one: {}; check the disk and the memory of this \
             machine",
            repaired().count(),
            last.file.display()
        ))
    }

    /// Whether all open faults are those of objects in an archive.
    pub fn are_all_archived(&self) -> bool {
        let damaged = self.damaged_files.iter().filter(|it| !it.is_repaired).map(|it| &it.file);
        self.faults
            .iter()
            .map(|fault| &fault.file)
            .chain(damaged)
            .all(|file| is_archive_object(file))
    }

    /// The text of the alert about open faults.
    pub fn alert_message(&self) -> Option<String> {
        let damage = self.damaged_files.iter().find(|damage| !damage.is_repaired);
        let first = self.faults.first().map(|fault| (&fault.file, &fault.what));
        let (file, description) = first.or(damage.map(|damage| (&damage.file, &damage.what)))?;
        let file = file.display();
        let count = self.faults.len().max(1);
        Some(format!("{count} faults, the first in {file}: {description}; run blockdb verify"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_faults_of_a_replica_are_forgotten_when_it_leaves_the_node() {
        let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let databases = folders.each_ref().map(|folder| Db::open(folder.path()).unwrap());
        let mut faults = OpenFaults::default();
        faults.refresh(&databases);
        faults.record(&Fault {
            file: databases[1].database().shard.env.dir.join("deleted"),
            offset: None,
            collection: None,
            block: None,
            seq: None,
            what: "the file is missing".to_owned(),
            reason: None,
        });
        faults.refresh(&databases);
        assert!(faults.alert_message().is_some());
        faults.refresh(&databases[..1]);
        assert_eq!(faults.alert_message(), None);
    }
}
