//! Keeps the state of a folder current. A read-only database shows the state at which it was opened, so it is opened
//! again in the background while another process writes. Requests never wait for this.

use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::FolderVersion;
use blockdb::{Db, Result};
use blockdb_server::app::App;
use blockdb_server::tasks::spawn_blocking;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The shortest pause between two checks of the folder.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// A pause is this many times as long as the last opening, which limits the load that a large folder causes.
const PAUSE_FACTOR: u32 = 4;

/// The newest state of the folder.
pub struct FolderSnapshots(watch::Sender<App>);

impl FolderSnapshots {
    /// Begins with `db`. All snapshots have the limits of `app`.
    pub fn new(app: &App, db: Db) -> FolderSnapshots {
        FolderSnapshots(watch::Sender::new(app.for_snapshot(db)))
    }

    /// The newest snapshot, and a future that ends when another one has more records.
    pub fn current(&self) -> (App, impl Future<Output = ()> + Send + use<>) {
        let mut receiver = self.0.subscribe();
        let app = receiver.borrow_and_update().clone();
        // An error means that the process is ending.
        (app, async move { drop(receiver.changed().await) })
    }

    /// Replaces the snapshot whenever the folder may have changed, until the future is dropped.
    pub async fn refresh_loop(self: Arc<Self>) {
        let mut version = None;
        let mut consecutive_failures = None;
        loop {
            let started_at = Instant::now();
            let snapshots = self.clone();
            let last_version = version.take();
            match spawn_blocking(move || snapshots.refresh(last_version)).await {
                Ok(Ok(new_version)) => (version, consecutive_failures) = (new_version, None),
                Ok(Err(error)) => {
                    // A writer can replace a file while it is read, so only a repeated failure is reported.
                    let count =
                        consecutive_failures.map_or(1, |count: u32| count.saturating_add(1));
                    if count == 3 {
                        tracing::warn!(%error, "the folder cannot be read again; the console shows an earlier state");
                    }
                    consecutive_failures = Some(count);
                }
                Err(error) => return tracing::error!(%error, "the console shows no newer records"),
            }
            sleep(PAUSE_MIN.max(started_at.elapsed() * PAUSE_FACTOR)).await;
        }
    }

    /// Opens the folder again, unless no process writes and its version is still `last_version`. Returns the version.
    fn refresh(&self, last_version: Option<FolderVersion>) -> Result<Option<FolderVersion>> {
        let old_snapshot = self.0.borrow().clone();
        let (check_folder_changed, new_version) =
            old_snapshot.unrestricted_engine.has_changed(last_version)?;
        if check_folder_changed {
            let new_snapshot = old_snapshot.for_snapshot(old_snapshot.db.refreshed()?);
            // Also without new records, the writer may have deleted tables that the old snapshot needs.
            self.0.send_if_modified(|current| {
                let has_new_records = current.unrestricted_engine.leaf_counts()
                    != new_snapshot.unrestricted_engine.leaf_counts();
                *current = new_snapshot;
                has_new_records
            });
        }
        Ok(new_version)
    }
}
