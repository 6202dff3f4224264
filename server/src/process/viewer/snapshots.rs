//! Keeps the state of a folder current. A read-only database shows the state at which it was opened, so it is opened
//! again in the background while another process writes. Requests never wait for this.

use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::FolderVersion;
use blockdb::{Db, Result};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::app::App;
use crate::tasks::spawn_blocking;

/// The shortest pause between two checks of the folder.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// A pause is this many times as long as the last opening, which limits the load that a large folder causes.
const PAUSE_FACTOR: u32 = 4;

/// The newest state of the folder.
pub struct Snapshots(watch::Sender<App>);

impl Snapshots {
    /// Begins with `db`. All snapshots have the limits of `app`.
    pub fn new(app: &App, db: Db) -> Snapshots {
        Snapshots(watch::Sender::new(app.of_snapshot(db)))
    }

    /// The newest snapshot, and a future that ends when another one has more records.
    pub fn current(&self) -> (App, impl Future<Output = ()> + Send + use<>) {
        let mut seen = self.0.subscribe();
        let app = seen.borrow_and_update().clone();
        // An error means that the process is ending.
        (app, async move { drop(seen.changed().await) })
    }

    /// Replaces the snapshot whenever the folder may have changed, until the future is dropped.
    pub async fn follow(self: Arc<Self>) {
        let mut version = None;
        let mut failure = None;
        loop {
            let begun = Instant::now();
            let own = self.clone();
            let before = version.take();
            match spawn_blocking(move || own.renew(before)).await {
                Ok(Ok(now)) => (version, failure) = (now, None),
                Ok(Err(error)) => {
                    // A writer can replace a file while it is read, so only a repeated failure is reported.
                    let count = failure.map_or(1, |count: u32| count.saturating_add(1));
                    if count == 3 {
                        tracing::warn!(%error, "the folder cannot be read again; the console shows an earlier state");
                    }
                    failure = Some(count);
                }
                Err(error) => return tracing::error!(%error, "the console shows no newer records"),
            }
            sleep(PAUSE_MIN.max(begun.elapsed() * PAUSE_FACTOR)).await;
        }
    }

    /// Opens the folder again, unless no process writes and its version is still `before`. Returns the version.
    fn renew(&self, before: Option<FolderVersion>) -> Result<Option<FolderVersion>> {
        let old = self.0.borrow().clone();
        let (has_changed, now) = old.engine.has_changed(before)?;
        if has_changed {
            let new = old.of_snapshot(old.db.refreshed()?);
            // Also without new records, the writer may have deleted tables that the old snapshot needs.
            self.0.send_if_modified(|current| {
                let has_news = current.engine.sizes() != new.engine.sizes();
                *current = new;
                has_news
            });
        }
        Ok(now)
    }
}
