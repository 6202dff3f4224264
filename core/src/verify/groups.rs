//! Verifies each group in the folder of a database, and merges their reports.

use crate::database::Database;
use crate::error::Result;
use crate::proof::LogName;
use crate::verify::verdict::ReportSource;
use crate::verify::{Verification, VerifyOptions, VerifyReport};

impl Database {
    /// Verifies the database, or one collection of it. Returns `invalid_argument` if options
    /// contradict each other or name something that does not exist.
    pub fn verify(
        &self,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        let mut report = self.verify_groups(options, progress)?;
        report.set_assessment(options, ReportSource::LocalFiles)?;
        Ok(report)
    }

    fn verify_groups(
        &self,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        let other_groups = self.groups.open_groups();
        let group_for_collection = |name: &str| {
            other_groups
                .iter()
                .find(|group| group.shard.snapshot().by_name(name).is_ok())
                .map_or(self, |group| &**group)
        };
        if other_groups.is_empty() || options.collection.is_some() {
            let group = options.collection.as_deref().map_or(self, group_for_collection);
            return Verification::new(group, options).run(progress);
        }
        let groups: Vec<&Database> =
            std::iter::once(self).chain(other_groups.iter().map(|group| &**group)).collect();
        // After a restore, a collection continues logs with other numbers.
        let group_number_for_log = |log_name: &str| {
            let found = groups.iter().copied().find(|group| group.has_log(log_name));
            found
                .unwrap_or_else(|| group_for_collection(LogName::of(log_name).name))
                .shard
                .env
                .group_id
        };
        let total: u64 = groups.iter().map(|group| group.sealed_leaf_count()).sum();
        let mut report = VerifyReport::default();
        let mut leaves_done = 0;
        for &group in &groups {
            if report.interrupted.is_some() {
                let number = group.shard.env.group_id;
                report
                    .not_checked
                    .push(format!("group {number}: the run was interrupted before it"));
                continue;
            }
            let leaf_count = group.sealed_leaf_count();
            let group_options = options.for_group(&|log_name| {
                group_number_for_log(log_name) == group.shard.env.group_id
            })?;
            let group_report = Verification::new(group, &group_options)
                .run(&|done, _| progress(leaves_done + done, total))?;
            leaves_done += leaf_count;
            report.merge(group_report);
        }
        Ok(report)
    }

    fn sealed_leaf_count(&self) -> u64 {
        let state = self.shard.snapshot();
        state.collections.values().map(|view| view.collection.ledger.position().end_seq).sum()
    }
}

impl VerifyReport {
    /// Adds the report about another group.
    pub(crate) fn merge(&mut self, other: VerifyReport) {
        self.collections.extend(other.collections);
        self.faults.extend(other.faults);
        self.events.extend(other.events);
        self.not_checked.extend(other.not_checked);
        self.not_compared = self.not_compared.take().or(other.not_compared);
        self.interrupted = self.interrupted.take().or(other.interrupted);
        self.erased_by = self.erased_by.take().or(other.erased_by);
        self.assessment.requirements.extend(other.assessment.requirements);
        self.set_seconds(self.seconds + other.seconds);
    }
}
