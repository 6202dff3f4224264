//! Keeps the state of a folder current. The routes read the engine directly, so each request gets the opening of the
//! folder that has all acknowledged writes.

use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::system::Mutex;
use blockdb::{Db, Error, Result};
use blockdb_server::app::App;
use blockdb_server::tasks::spawn_blocking;
use tokio::sync::watch;
use tokio::time::sleep;

/// How often the feeds look for new records.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The newest state of a folder.
pub struct FolderSnapshots {
    db: Db,
    newest: watch::Sender<App>,
    refresh_lock: Mutex<()>,
}

impl FolderSnapshots {
    /// Begins with `db`. All snapshots have the limits of `app`.
    pub fn new(app: &App, db: Db) -> FolderSnapshots {
        FolderSnapshots {
            newest: watch::Sender::new(app.for_snapshot(db.clone())),
            db,
            refresh_lock: Mutex::default(),
        }
    }

    /// The current snapshot, and a future that ends when another one replaces it.
    pub async fn current(
        self: Arc<Self>,
    ) -> Result<(App, impl Future<Output = ()> + Send + use<>)> {
        let snapshots = self.clone();
        let task_result = spawn_blocking(move || snapshots.refresh()).await;
        task_result.map_err(|error| Error::new(blockdb::Code::Internal, error.to_string()))??;
        let mut receiver = self.newest.subscribe();
        let app = receiver.borrow_and_update().clone();
        // An error means that the process is ending.
        Ok((app, async move { drop(receiver.changed().await) }))
    }

    /// Lets the feeds see new records, until the future is dropped.
    pub async fn refresh_loop(self: Arc<Self>) {
        loop {
            sleep(POLL_INTERVAL).await;
            if self.newest.receiver_count() > 0 && self.clone().current().await.is_err() {
                // The feeds end. Their clients connect again, and get the error.
                self.newest.send_modify(|_| {});
            }
        }
    }

    fn refresh(&self) -> Result<()> {
        // An older opening must not replace a newer one.
        let _guard = self.refresh_lock.lock();
        let database = self.db.database().current()?;
        let app = self.newest.borrow().clone();
        if !Arc::ptr_eq(&database, app.db.database()) {
            self.newest.send_replace(app.for_snapshot(Db::of_database(database)?));
        }
        Ok(())
    }
}
