//! Repeats a verification that has found faults in files which can have changed while they were
//! read. A writer replaces tables, manifests, segments and checkpoints one after the other, so a reader can see files
//! that do not belong together. Damage is still there in the next attempt, and such a mixture is not.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use crate::database::recovery::recheck::{RECHECKS_MAX, was_written};
use crate::database::{Database, Options};
use crate::error::Result;
use crate::host::Background;
use crate::sorting::ColdSort;
use crate::verify::{Fault, Topics, Verification, VerifyReport};

/// Another process sees a change of a collection when its descriptor is in a block, which takes up to a second.
const SEALED_WITHIN: Duration = Duration::from_millis(1_500);

impl Verification<'_> {
    /// Verifies the collections with faults again, if their files can have changed. A fault stays in `report` if two
    /// runs in a row find faults in its file. A run that was interrupted is not repeated.
    pub(super) fn recheck(&self, report: &mut VerifyReport, topics: &mut Topics) -> Result<()> {
        if report.faults.is_empty() || report.interrupted.is_some() || !self.can_have_changed()? {
            return Ok(());
        }
        let mut unconfirmed = BTreeSet::new();
        for _ in 0..RECHECKS_MAX {
            let names: BTreeSet<String> =
                report.faults.iter().filter_map(|fault| fault.collection.clone()).collect();
            let mut again = self.find_faults_again(&names, topics)?;
            if again.interrupted.is_some() || self.options.stopped() {
                return Ok(());
            }
            // A worker may have rebuilt a damaged file meanwhile.
            let damages = self.shard.env.pool.damages().list();
            let before = files_of(&report.faults);
            let now = files_of(&again.faults);
            let was_rebuilt = |fault: &&Fault| {
                damages.iter().any(|damage| damage.is_repaired && damage.file == fault.file)
                    && !now.contains(&fault.file)
            };
            let rebuilt: Vec<Fault> = report.faults.iter().filter(was_rebuilt).cloned().collect();
            again.faults.extend(rebuilt);
            unconfirmed = &now - &before;
            report.replace(&names, topics, again);
            if unconfirmed.is_empty() {
                break;
            }
        }
        report.faults.retain(|fault| !unconfirmed.contains(&fault.file));
        report.not_checked.extend(unconfirmed.iter().map(|file| {
            format!("{}: a writer changed the files while they were read", file.display())
        }));
        Ok(())
    }

    fn can_have_changed(&self) -> Result<bool> {
        let env = &self.shard.env;
        if !env.read_only {
            return Ok(env.host.background == Background::Threads);
        }
        let before = self.shard.restart_point();
        Ok(env.beside_writer || was_written(&*env.host.vfs, &env.dir, Some(&before))?)
    }

    /// Verifies the current state of the collections `names`, and the files that belong to no collection.
    fn find_faults_again(
        &self,
        names: &BTreeSet<String>,
        topics: &mut Topics,
    ) -> Result<VerifyReport> {
        let Some(reopening) = &self.database.reopening else {
            return self.read_once(Some(names), topics, &|_, _| {});
        };
        let env = &self.shard.env;
        if env.host.background == Background::Threads {
            env.progress.wait(env.progress.seen(), Some(SEALED_WITHIN));
        }
        let reopening = Options { assumes_writer: true, ..reopening.clone() };
        let database = Database::open(&env.dir, &reopening)?;
        Verification::new(&database, self.options).read_once(Some(names), topics, &|_, _| {})
    }
}

fn files_of(faults: &[Fault]) -> BTreeSet<PathBuf> {
    faults.iter().map(|fault| fault.file.clone()).collect()
}

impl VerifyReport {
    /// Replaces the faults, and the results of the collections `names`, by those of a later run.
    fn replace(&mut self, names: &BTreeSet<String>, topics: &Topics, later: VerifyReport) {
        self.faults = later.faults;
        self.collections.retain(|each| !names.contains(&each.name));
        self.collections.extend(later.collections);
        self.collections.cold_sort_by(|a, b| a.name.cmp(&b.name));
        let is_replaced = |line: &str| topics.get(line).is_some_and(|name| names.contains(name));
        self.not_checked.retain(|line| !is_replaced(line) && !later.not_checked.contains(line));
        self.not_checked.extend(later.not_checked);
        let kept = self.not_compared.take().filter(|it| !names.contains(&it.collection));
        self.not_compared = kept.or(later.not_compared);
        self.assessment.requirements.extend(later.assessment.requirements);
        self.seconds += later.seconds;
    }
}
