//! Keeps the state of a folder current. A read-only database shows the state at which it was opened, so it is opened
//! again in the background while another process writes. Requests never wait for this.

use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::{CollectionId, RestartPoint};
use blockdb::{Db, Error, Result};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::app::App;
use crate::tasks::spawn_blocking;

/// The shortest pause between two looks at the folder.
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
        let (mut restart, mut failure) = (None, None);
        loop {
            let (begun, own, before) = (Instant::now(), self.clone(), restart.take());
            match spawn_blocking(move || own.renew(before)).await {
                Ok(Ok(now)) => (restart, failure) = (now, None),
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

    /// Opens the folder again, unless no process writes and the restart point is still `before`. Each writer that ends
    /// stores a new one. Returns the restart point.
    fn renew(&self, before: Option<RestartPoint>) -> Result<Option<RestartPoint>> {
        let old = self.0.borrow().clone();
        let env = &old.engine.shard.env;
        let (vfs, lock) = (&*env.host.vfs, env.dir.join("LOCK"));
        let has_writer = vfs
            .is_locked(&lock)
            .map_err(|error| Error::storage("look at the lock", &lock, error))?;
        let now = RestartPoint::load(vfs, &env.dir, env.shard_number)?.map(|(_, point)| point);
        if has_writer || old.engine.is_beside_writer() || now != before {
            let new = old.of_snapshot(old.db.refreshed()?);
            // Also without new records, the writer may have deleted tables that the old snapshot needs.
            self.0.send_if_modified(|current| {
                let has_news = ends(current) != ends(&new);
                *current = new;
                has_news
            });
        }
        Ok(now)
    }
}

/// The size of each collection.
fn ends(app: &App) -> Vec<(CollectionId, u64)> {
    let state = app.engine.shard.snapshot();
    let mut ends: Vec<_> = state.collections.iter().map(|(id, view)| (*id, view.end_seq)).collect();
    ends.sort_unstable();
    ends
}
