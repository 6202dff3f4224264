//! What the scheduler does before each use of the destination: it checks the owner, tests a bucket, and renews its token.

use std::sync::Arc;

use blockdb::unstable::Database;
use blockdb::{Code, Result};
use blockdb_storage::runtime::run_blocking;

use super::BackupScheduler;
use super::ownership::{self, OwnedDestination};
use super::plan::BackupPlan;

/// The least time between two renewals of the owner's token.
const RENEWAL_PAUSE_US: u64 = 600 * 1_000_000;

impl BackupScheduler {
    /// Makes sure that this database owns the destination, and can use it. Returns `plan`, or the plan for the destination's
    /// successor.
    pub(super) async fn acquire_destination(
        &self,
        plan: &Arc<BackupPlan>,
        database: &Arc<Database>,
    ) -> Result<Arc<BackupPlan>> {
        let plan = self.acquire_ownership(plan, database).await?;
        let now_us = database.host().clock.monotonic_us();
        if now_us < self.lock_state().renewal_due_us {
            return Ok(plan);
        }
        self.test_destination(&plan).await?;
        let (first, database) = (plan.first_destination.clone(), database.clone());
        match run_blocking(move || ownership::renew(&first, &database)).await {
            Ok(true) => {
                if let Some(mut state) = self.lock_if_current(&plan) {
                    state.renewal_due_us = now_us + RENEWAL_PAUSE_US;
                }
            }
            Ok(false) => {}
            // The earlier token stays valid, so backups continue on a full disk.
            Err(error) => {
                tracing::warn!(%error, "the ownership of the backups was not renewed, so a clone could take it")
            }
        }
        Ok(plan)
    }

    /// Tests the destination, unless it has passed already.
    async fn test_destination(&self, plan: &Arc<BackupPlan>) -> Result<()> {
        if self.lock_state().is_tested {
            return Ok(());
        }
        let failure = plan.first_destination.test().await?;
        let Some(mut state) = self.lock_if_current(plan) else { return Ok(()) };
        match failure {
            None => (state.is_tested, state.defect) = (true, None),
            Some(error) if error.code() == Code::Unsupported => {
                state.defect = Some(error.detail().to_owned())
            }
            // A refusal that lasts makes the backups fail too, and these raise the alert.
            Some(error) => {
                tracing::warn!(%error, "the test of the destination of the backups is postponed")
            }
        }
        Ok(())
    }

    async fn acquire_ownership(
        &self,
        plan: &Arc<BackupPlan>,
        database: &Arc<Database>,
    ) -> Result<Arc<BackupPlan>> {
        let (task_plan, task_database) = (plan.clone(), database.clone());
        let acquired = run_blocking(move || {
            ownership::acquire(&task_plan.first_destination, &task_database, &task_plan.take_over)
        });
        let acquired = acquired.await;
        let mut state = self.lock_if_current(plan);
        if let Some(state) = &mut state {
            match &acquired {
                Ok(_) => state.ownership_refusal = None,
                Err(error) if error.code() == Code::PreconditionFailed => {
                    state.ownership_refusal = Some(error.detail().to_owned());
                }
                Err(_) => {}
            }
        }
        let OwnedDestination { destination, notice } = acquired?;
        notice.iter().for_each(|notice| tracing::warn!("{notice}"));
        let address = destination.to_string();
        if address == plan.destination.to_string() {
            return Ok(plan.clone());
        }
        let moved_plan = Arc::new(plan.with_destination(destination));
        if let Some(mut state) = state {
            state.successor = Some(address);
            state.last_backup_us = None;
            state.last_started_us = None;
            state.following.forget_backup();
            state.due_us = database.wall_us();
            state.scrub_state.forget_backup();
            self.plan.store(Some(moved_plan.clone()));
        }
        Ok(moved_plan)
    }
}
