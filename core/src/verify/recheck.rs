//! Repeats a verification that has found faults in files which can have changed while they were
//! read. A writer replaces tables, manifests, segments and checkpoints one after the other, so a reader can see files
//! that do not belong together. Damage is still there in the next attempt, and such a mixture is not.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use crate::database::recovery::retrying_open::{RECHECKS_MAX, has_writer_activity};
use crate::database::{Database, Options};
use crate::error::Result;
use crate::host::BackgroundMode;
use crate::sorting::SizeOptimizedSort;
use crate::verify::{CollectionByUncheckedMessage, Fault, Verification, VerifyReport};

/// Another process sees a change of a collection when its descriptor is in a block, which takes up to a second.
const SEAL_WAIT: Duration = Duration::from_millis(1_500);

impl Verification<'_> {
    /// Verifies the collections with faults again, if their files can have changed. A fault stays in `report` if two
    /// runs in a row find faults in its file. A run that was interrupted is not repeated.
    pub(super) fn recheck(
        &self,
        report: &mut VerifyReport,
        collection_by_message: &mut CollectionByUncheckedMessage,
    ) -> Result<()> {
        if report.faults.is_empty()
            || report.interrupted.is_some()
            || !self.files_can_have_changed()?
        {
            return Ok(());
        }
        let mut unconfirmed_files = BTreeSet::new();
        for _ in 0..RECHECKS_MAX {
            let names: BTreeSet<String> =
                report.faults.iter().filter_map(|fault| fault.collection.clone()).collect();
            let mut new_report = self.find_faults_again(&names, collection_by_message)?;
            if new_report.interrupted.is_some() || self.options.is_stopped() {
                return Ok(());
            }
            // A worker may have rebuilt a damaged file meanwhile.
            let damages = self.shard.env.file_pool.damage_registry().list();
            let previous_files = faulty_files(&report.faults);
            let current_files = faulty_files(&new_report.faults);
            let was_rebuilt = |fault: &&Fault| {
                damages.iter().any(|damage| damage.is_repaired && damage.file == fault.file)
                    && !current_files.contains(&fault.file)
            };
            let rebuilt: Vec<Fault> = report.faults.iter().filter(was_rebuilt).cloned().collect();
            new_report.faults.extend(rebuilt);
            unconfirmed_files = &current_files - &previous_files;
            report.replace_collections(&names, collection_by_message, new_report);
            if unconfirmed_files.is_empty() {
                break;
            }
        }
        report.faults.retain(|fault| !unconfirmed_files.contains(&fault.file));
        report.not_checked.extend(unconfirmed_files.iter().map(|file| {
            format!("{}: a writer changed the files while they were read", file.display())
        }));
        Ok(())
    }

    fn files_can_have_changed(&self) -> Result<bool> {
        let env = &self.shard.env;
        if !env.read_only {
            return Ok(env.host.background_mode == BackgroundMode::Threads);
        }
        let previous_restart_point = self.shard.restart_point();
        Ok(env.has_external_writer
            || has_writer_activity(&*env.host.vfs, &env.dir, Some(&previous_restart_point))?)
    }

    /// Verifies the current state of the collections `names`, and the files that belong to no collection.
    fn find_faults_again(
        &self,
        names: &BTreeSet<String>,
        collection_by_message: &mut CollectionByUncheckedMessage,
    ) -> Result<VerifyReport> {
        let Some(reader) = &self.database.folder_reader else {
            return self.run_pass(Some(names), collection_by_message, &|_, _| {});
        };
        let env = &self.shard.env;
        if env.host.background_mode == BackgroundMode::Threads {
            env.progress_signal.wait(env.progress_signal.count(), Some(SEAL_WAIT));
        }
        let reopen_options = Options { assumes_external_writer: true, ..reader.options.clone() };
        let database = Database::open(&env.dir, &reopen_options)?;
        Verification::new(&database, self.options).run_pass(
            Some(names),
            collection_by_message,
            &|_, _| {},
        )
    }
}

fn faulty_files(faults: &[Fault]) -> BTreeSet<PathBuf> {
    faults.iter().map(|fault| fault.file.clone()).collect()
}

impl VerifyReport {
    /// Replaces the faults, and the results of the collections `names`, by those of a later run.
    fn replace_collections(
        &mut self,
        names: &BTreeSet<String>,
        collection_by_message: &CollectionByUncheckedMessage,
        later_report: VerifyReport,
    ) {
        self.faults = later_report.faults;
        self.events.retain(|(name, _)| !names.contains(name));
        self.events.extend(later_report.events);
        self.collections.retain(|collection| !names.contains(&collection.name));
        self.collections.extend(later_report.collections);
        self.collections.size_optimized_sort_by(|a, b| a.name.cmp(&b.name));
        let is_replaced =
            |line: &str| collection_by_message.get(line).is_some_and(|name| names.contains(name));
        self.not_checked
            .retain(|line| !is_replaced(line) && !later_report.not_checked.contains(line));
        self.not_checked.extend(later_report.not_checked);
        let unaffected = self.not_compared.take().filter(|it| !names.contains(&it.collection));
        self.not_compared = unaffected.or(later_report.not_compared);
        self.assessment.requirements.extend(later_report.assessment.requirements);
        self.seconds += later_report.seconds;
    }
}
