//! The settings of scheduled backups, and one run.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::Database;
use blockdb::unstable::backups::BackupRequest;
use blockdb::{BackupReport, BackupRetention, Code, Error, Result, Timestamp};
use blockdb_storage::runtime::run_blocking;
use blockdb_storage::{ObjectStorage, backup, backup_successor};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::destination::{BackupDestination, NewestBackup};
use super::schedule::BackupCadence;
use crate::config::BackupSettings;

/// How long other nodes wait for one that has stopped in the middle of a backup. It repeats its claim more often.
const CLAIM_TTL_US: i64 = 600 * 1_000_000;
const CLAIM_RENEW_INTERVAL: Duration = Duration::from_secs(120);
/// The object with the claim.
pub(super) const CLAIM_OBJECT: &str = "running";

/// Scheduled backups as the settings describe them.
#[derive(Clone, Debug)]
pub struct BackupPlan {
    /// When they are made.
    pub schedule: BackupCadence,
    /// The groups that they leave out, in ascending order.
    pub skipped_groups: Vec<u32>,
    /// The retention rules for earlier backups.
    retention: BackupRetention,
    /// The destination in the settings.
    pub first_destination: BackupDestination,
    /// Where they are stored: the first destination, or a successor of it.
    pub destination: BackupDestination,
    /// The setting `backup.take_over`.
    pub take_over: String,
}

/// How a run relates to the one before and to the next one.
#[derive(Clone, Copy, Debug)]
pub struct RunKind {
    /// Whether the destination must have a backup already.
    pub continues_backup: bool,
    /// Whether its state stays. Otherwise the next run replaces it.
    pub keeps_state: bool,
}

/// The node that makes a backup now.
#[derive(Debug, Serialize, Deserialize)]
struct BackupClaim {
    #[serde(rename = "copy")]
    node: String,
    until_us: i64,
}

impl BackupPlan {
    /// Reads the settings. `None` if they name no destination.
    pub fn new(settings: &BackupSettings) -> Result<Option<BackupPlan>> {
        let invalid_setting =
            |name: &str, error: Error| Error::invalid(format!("backup.{name}: {}", error.detail()));
        let schedule = BackupCadence::parse(&settings.schedule)
            .map_err(|error| invalid_setting("schedule", error))?;
        if settings.place.is_empty() {
            return Ok(None);
        }
        let destination = BackupDestination::new(settings)?;
        let retention = BackupRetention {
            last: settings.keep_last,
            daily: settings.keep_daily,
            weekly: settings.keep_weekly,
            monthly: settings.keep_monthly,
        };
        if settings.without_groups.contains(&0) {
            return Err(Error::invalid(
                "backup.without_groups contains 0, but each backup needs group 0, which describes the database",
            ));
        }
        let skipped_groups =
            Vec::from_iter(BTreeSet::from_iter(settings.without_groups.iter().copied()));
        Ok(Some(BackupPlan {
            schedule,
            skipped_groups,
            retention,
            first_destination: destination.clone(),
            destination,
            take_over: settings.take_over.clone(),
        }))
    }

    /// The same plan for a successor of its first destination.
    pub fn with_destination(&self, destination: BackupDestination) -> BackupPlan {
        BackupPlan { destination, ..self.clone() }
    }

    /// Whether the backups are in the folder `dir`.
    pub fn writes_to(&self, dir: &Path) -> bool {
        [&self.first_destination, &self.destination]
            .into_iter()
            .any(|it| it.storage.folder() == Some(dir))
    }

    /// [`BackupDestination::newest_backup`] for an asynchronous caller.
    pub async fn newest_backup(&self, database: &Arc<Database>) -> Result<Option<NewestBackup>> {
        let (destination, database) = (self.destination.clone(), database.clone());
        run_blocking(move || destination.newest_backup(&database)).await
    }

    /// Lets the erased documents leave the backups that this destination has replaced, when they are due.
    pub async fn remove_from_abandoned_backups(&self, database: &Arc<Database>) -> Result<()> {
        let (first, database) = (self.first_destination.clone(), database.clone());
        if first.to_string() == self.destination.to_string() {
            return Ok(());
        }
        let successor = self.destination.clone();
        run_blocking(move || {
            let successor = successor.bucket()?;
            for address in
                backup_successor::abandoned_addresses(&first.to_string(), &first.store_options())?
            {
                let context = format!(
                    "erased documents stay in the earlier backup {address}, unless you delete it"
                );
                let result = first
                    .with_address(&address)?
                    .bucket()?
                    .remove_due_documents(&database, &successor);
                result.map_err(|error| error.with_context(context))?;
            }
            Ok(())
        })
        .await
    }

    /// Makes a backup now.
    pub async fn run(
        &self,
        database: &Arc<Database>,
        kind: RunKind,
    ) -> Result<(BackupReport, NewestBackup)> {
        let (plan, task_database) = (self.clone(), database.clone());
        let (folder, needs_claim) =
            run_blocking(move || plan.inspect_before_run(&task_database)).await?;
        let (plan, task_database) = (self.clone(), database.clone());
        let upload = run_blocking(move || plan.store(&task_database, folder.as_deref(), kind));
        // A node that was killed need not wait for the end of its own claim.
        let member = database.restart_point_member_state();
        let id = format!("node-{}", member.map_or(0, |member| member.identity.node_id));
        let report = match needs_claim {
            true => with_claim(&self.destination.storage, &id, database, upload).await?,
            false => upload.await?,
        };
        let missing_error = || {
            Error::corrupt(
                Path::new(&self.destination.to_string()),
                0,
                "the backup is missing after it was made",
            )
        };
        Ok((report, self.newest_backup(database).await?.ok_or_else(missing_error)?))
    }

    /// Refuses a destination that this database must not write to. Returns its [ledger
    /// folder](BackupDestination::ledger_folder), and whether other nodes can write there too.
    fn inspect_before_run(&self, database: &Database) -> Result<(Option<PathBuf>, bool)> {
        // A claim would delay the backups of another database.
        self.destination.newest_backup(database)?;
        let folder = self.destination.ledger_folder()?;
        // Nodes of 0.3 refuse a new folder with a claim, and lock the folder instead.
        let needs_claim =
            database.is_replica() && (folder.is_none() || database.backups().may_follow());
        Ok((folder, needs_claim))
    }

    /// Stores the data of a run. A backup in `ledger_folder` stays in its format as long as it cannot be converted.
    fn store(
        &self,
        database: &Database,
        ledger_folder: Option<&Path>,
        kind: RunKind,
    ) -> Result<BackupReport> {
        let BackupPlan { retention, skipped_groups, .. } = self;
        let add_to_ledgers = |dir| database.backups().write_backup(dir, retention, skipped_groups);
        let convertible = ledger_folder.filter(|dir| backup::has_ledgers(dir));
        // Nodes of 0.3 read no pieces in a folder, and skipped groups cannot send their blocks again.
        let needs_ledgers =
            !database.backups().may_follow() || convertible.is_some() && !skipped_groups.is_empty();
        if let Some(dir) = ledger_folder.filter(|_| needs_ledgers) {
            return add_to_ledgers(dir);
        }
        let request = BackupRequest { retention, skipped_groups, keeps_state: kind.keeps_state };
        let bucket = self.destination.bucket()?.expecting_backup(kind.continues_backup);
        match (bucket.upload_direct_backup(database, request), convertible) {
            // The backup may have the last copy of blocks that the database has lost.
            (Err(error), Some(dir)) if error.code() == Code::Corrupt => {
                add_to_ledgers(dir)?;
                Err(error.note("the new state is stored, but the backup cannot be converted, so it does not follow the log"))
            }
            (result, _) => result,
        }
    }
}

/// Runs `work` while this node, whose id is `id`, has the claim.
async fn with_claim<T>(
    object_store: &ObjectStorage,
    id: &str,
    database: &Database,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    check_claim(object_store, id, database.wall_us()).await?;
    put_claim(object_store, id, database.wall_us()).await?;
    let result = tokio::select! {
        result = work => result,
        never = renew_claim(object_store, id, database) => match never {},
    };
    if let Err(error) = object_store.delete(CLAIM_OBJECT).await {
        tracing::warn!(%error, "other nodes wait some minutes for their next backup");
    }
    result
}

/// Records for other nodes that this one makes a backup.
async fn put_claim(object_store: &ObjectStorage, id: &str, now_us: i64) -> Result<()> {
    let claim = BackupClaim { node: id.to_owned(), until_us: now_us.saturating_add(CLAIM_TTL_US) };
    let text = serde_json::to_vec(&claim)
        .map_err(|error| Error::new(Code::Internal, format!("cannot write the claim: {error}")))?;
    object_store.put(CLAIM_OBJECT, text.into()).await
}

/// Repeats the claim until the future is dropped.
async fn renew_claim(object_store: &ObjectStorage, id: &str, database: &Database) -> Infallible {
    loop {
        sleep(CLAIM_RENEW_INTERVAL).await;
        if let Err(error) = put_claim(object_store, id, database.wall_us()).await {
            tracing::warn!(%error, "other nodes may begin a backup, too");
        }
    }
}

/// Fails with `locked` if another node makes a backup now.
async fn check_claim(object_store: &ObjectStorage, id: &str, now_us: i64) -> Result<()> {
    let Some(text) = object_store.get(CLAIM_OBJECT).await? else { return Ok(()) };
    // An unreadable claim is replaced. It only saves work, because `blockdb_storage::backup` accepts one of two
    // backups.
    let claim = serde_json::from_slice::<BackupClaim>(&text).ok();
    let is_held_by_other_node = |claim: &BackupClaim| {
        claim.node != id
            && (now_us..=now_us.saturating_add(2 * CLAIM_TTL_US)).contains(&claim.until_us)
    };
    let Some(other) = claim.filter(is_held_by_other_node) else { return Ok(()) };
    let until = Timestamp::from_micros(other.until_us);
    let detail = format!(
        "{object_store}: another node makes a backup now; if it has stopped, try again after {until}"
    );
    Err(Error::new(Code::Locked, detail))
}
