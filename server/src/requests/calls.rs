//! Runs calls of the database. They block on locks and disks, so they run on threads for blocking work, except for
//! reads of a few records that are in memory. `admission` decides which calls may run.

use std::path::Path;

use blockdb::api::catalogue::{On, needs};
use blockdb::hosting::access::Tenant;
use blockdb::hosting::supervision;
use blockdb::{BackupReport, Code, Error, Result};
use futures_util::future::Either;
use tokio::runtime::Handle;

use crate::app::App;
use crate::requests::agreed::{Written, noted};
use crate::requests::front::deadline;
use crate::requests::sharing::{Permit, Running, Share, Use};
use crate::tasks::{Erased, Task, erase, restore, spawn_blocking};

/// A call without its type, so that the code around it is compiled once and not for each operation.
type Act = Box<dyn FnOnce(&App) -> Result<Erased> + Send>;

fn boxed<T: Send + 'static>(act: impl FnOnce(&App) -> Result<T> + Send + 'static) -> Act {
    Box::new(|app| act(app).map(erase))
}

impl App {
    /// The tenant of the caller, if it has one.
    pub(crate) fn tenant(&self) -> Option<&Tenant> {
        self.caller.as_ref().and_then(|caller| caller.guard.principal.tenant.as_deref())
    }

    /// The permits that the caller can get.
    pub fn share(&self) -> Share {
        self.shares.load().of(self.tenant())
    }

    /// Runs `work` on a blocking thread. Fails with `rate_limited` if too many calls are waiting. If the client
    /// disconnects, long reads in `work` fail, and so do waits for locks and writes that have no locks yet. Other
    /// writes run to their end.
    pub async fn call<T: Send + 'static>(
        &self,
        act: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.call_boxed(boxed(act)).await.map(restore)
    }

    async fn call_boxed(&self, act: Act) -> Result<Erased> {
        let (share, place) = self.places_in_queue(1)?;
        let permit = share.take(Use::Call).await?;
        self.finish(self.begin(share, place, Some(permit), true, act)).await
    }

    /// Runs the operation of an administrator. It does not wait for calls of other clients.
    pub async fn administer<T: Send + 'static>(
        &self,
        act: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.administer_boxed(boxed(act)).await.map(restore)
    }

    async fn administer_boxed(&self, act: Act) -> Result<Erased> {
        if self.tenant().is_some() {
            return self.call_boxed(act).await;
        }
        let shares = self.shares.load_full();
        let place = shares.administer().await?;
        self.finish(self.begin(shares.of(None), place, None, true, act)).await
    }

    /// Starts `work` on a blocking thread. `slot` is held until its end. `permit` is returned earlier if the call
    /// waits or takes long.
    pub fn begin<T: Send + 'static>(
        &self,
        share: Share,
        place: Permit,
        permit: Option<Permit>,
        ends_with_client: bool,
        act: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Task<Result<T>> {
        let app = self.clone();
        let left_ms = deadline::left_ms();
        let written = Written::of_task();
        spawn_blocking(move || {
            let _held = place;
            let act = || app.transactions.inside(app.inside.as_deref(), || act(&app));
            let running = Running::new(share, app.presence.clone(), ends_with_client);
            let act = || noted(written.as_ref(), || supervision::within(left_ms, act));
            running.supervise(permit, act).map_err(|error| match error.code() {
                // The replica has moved to another node, where clients can continue.
                Code::Closed if app.engine.status().is_part => {
                    Error::new(Code::Unavailable, error.detail())
                }
                _ => error,
            })
        })
    }

    async fn finish<T: 'static>(&self, running: Task<Result<T>>) -> Result<T> {
        running.await.map_err(|_| self.ended_early())?
    }

    /// Takes permits of the queue for the database, for `count` operations. Fails with `rate_limited` if the queue is
    /// full.
    pub fn places_in_queue(&self, count: u32) -> Result<(Share, Permit)> {
        let share = self.share();
        let place = share.try_take(Use::Queue, count as usize).ok_or_else(|| {
            let detail = "too many calls wait for the database; try again in a moment";
            Error::new(Code::RateLimited, detail)
        })?;
        Ok((share, place))
    }

    /// Reads a few records of `collection` with `work` on the current thread, because switching threads would cost
    /// more than the read. Uses [`App::call`] instead if too many calls are running, if the read needs the disk, or if
    /// it is recorded in the audit log.
    pub async fn look<T: Send + 'static>(
        &self,
        collection: &str,
        act: impl Fn(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if let Some(found) = self.try_look(collection, &act) { found } else { self.call(act).await }
    }

    /// Like [`App::look`], but returns `None` if `work` needs another thread.
    pub fn try_look<T>(&self, name: &str, act: impl Fn(&App) -> Result<T>) -> Option<Result<T>> {
        if !self.reads_quietly(name) {
            return None;
        }
        let shares = self.shares.load();
        let _permit = match self.tenant() {
            None => Either::Left(shares.try_run()?),
            tenant => Either::Right(shares.of(tenant).try_take(Use::Call, 1)?),
        };
        supervision::attempt(|| act(self))
    }

    /// Runs `work`, which reads a feed. It waits for a permit however many calls are waiting, because the number of
    /// feeds is limited.
    pub async fn read_feed<T: Send + 'static>(
        &self,
        act: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let share = self.share();
        let permit = share.take(Use::Call).await?;
        // With a slot in the queue, a long read returns its permit like other calls.
        let (place, permit) = match share.try_take(Use::Queue, 1) {
            Some(place) => (place, Some(permit)),
            None => (permit, None),
        };
        self.finish(self.begin(share, place, permit, true, act)).await
    }

    /// Ends a transaction. This takes no permit, because it must not queue behind calls that wait for the locks it
    /// releases.
    pub async fn release<T: Send + 'static>(
        &self,
        act: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let app = self.clone();
        let written = Written::of_task();
        let act = move || noted(written.as_ref(), || act(&app));
        let done = spawn_blocking(act).await;
        done.unwrap_or_else(|ended| std::panic::resume_unwind(ended.into_panic()))
    }

    /// Runs `work`, which takes long without reading or writing records, such as parsing a large body.
    pub async fn compute<T: Send + 'static>(&self, act: impl FnOnce() -> T + Send + 'static) -> T {
        let turn = self.share().take_turn(true).await;
        let compute = move || {
            let _held = turn;
            act()
        };
        match spawn_blocking(compute).await {
            Ok(done) => done,
            Err(ended) => std::panic::resume_unwind(ended.into_panic()),
        }
    }

    /// Waits for `message` of the client on a blocking thread. Fails if the caller loses its rights meanwhile.
    pub fn hear<T>(&self, message: impl Future<Output = T>) -> Result<T> {
        supervision::rest();
        Handle::current().block_on(async {
            let Some(presence) = &self.presence else { return Ok(message.await) };
            tokio::select! {
                biased;
                error = presence.ended(false) => Err(error),
                message = message => Ok(message),
            }
        })
    }

    /// Backs up to a folder on the server, or to `backup.place` if `folder` is empty. The path must be absolute,
    /// because clients do not know the server's working directory. The backup continues if the client disconnects,
    /// because the next one would have to begin again.
    pub async fn backup(&self, folder: String) -> Result<BackupReport> {
        self.backups.await_settings().await;
        // A backup with the usual rule would delete states that `backup.keep_daily` and the others include.
        if folder.is_empty() || self.backups.uses(Path::new(&folder)) {
            return self.backup_to_place().await;
        }
        if !Path::new(&folder).is_absolute() {
            return Err(Error::invalid(format!(
                "the folder of a backup must be an absolute path on the server, found {folder:?}"
            )));
        }
        let (share, place) = self.places_in_queue(1)?;
        let back_up = move |app: &App| app.db.backup(&folder);
        self.finish(self.begin(share, place, None, false, back_up)).await
    }

    async fn backup_to_place(&self) -> Result<BackupReport> {
        let back_up = |app: &App| {
            // A refusal is written to the audit log, so it needs a thread that may wait.
            if let Some(caller) = &app.caller {
                caller.guard.check("backup", needs(On::Database, "backup"), None)?;
            }
            let place = app.backups.place()?;
            let run = || Handle::current().block_on(app.backups.run(&app.engine));
            match &app.caller {
                Some(caller) => caller.guard.recorded("backup", Some(&place), run),
                None => run(),
            }
        };
        let (share, queued) = self.places_in_queue(1)?;
        self.finish(self.begin(share, queued, None, false, back_up)).await
    }

    /// Takes a permit for a stream that occupies a thread. Fails with `rate_limited` if all are taken.
    pub fn place_for_stream(&self) -> Result<Permit> {
        let share = self.share();
        share.try_take(Use::Stream, 1).ok_or_else(|| {
            let streams = share.count(Use::Stream);
            let detail = format!("{streams} streams are open; try again later, or request pages");
            Error::new(Code::RateLimited, detail)
        })
    }

    /// Like [`App::place_for_stream`], but waits if all permits are taken. For results of operations that were carried
    /// out: after an error, the client could send the operations again.
    pub async fn next_place_for_stream(&self) -> Result<Permit> {
        self.share().take(Use::Stream).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc::channel;

    use axum::http::Extensions;
    use blockdb::Db;
    use blockdb_test_support::wait;
    use tokio::time::timeout;

    use super::*;
    use crate::config::BackupSettings;
    use crate::requests::front::Presence;

    /// An app that runs one call at a time, its folder, and the same app for a request of this client.
    fn app(client: &Arc<Presence>) -> (App, tempfile::TempDir, App) {
        let dir = tempfile::tempdir().unwrap();
        let app = App::new(Db::open(dir.path().join("data")).unwrap(), 1, 4);
        let mut extensions = Extensions::new();
        extensions.insert(client.clone());
        let of_client = app.of(&extensions).unwrap();
        (app, dir, of_client)
    }

    /// A read that never finds anything.
    fn read_for_ever(_: &App) -> Result<()> {
        loop {
            supervision::check_now()?;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_long_read_leaves_its_permit_to_short_calls_and_ends_with_its_client() {
        let client = Arc::new(Presence::default());
        let (app, _dir, of_client) = app(&client);
        let reading = tokio::spawn(async move { of_client.call(read_for_ever).await });
        for _ in 0..3 {
            assert_eq!(timeout(wait::TIMEOUT, app.call(|_| Ok(7))).await.unwrap().unwrap(), 7);
        }
        assert!(!reading.is_finished());
        client.leave();
        let ended = timeout(wait::TIMEOUT, reading).await.unwrap().unwrap();
        assert_eq!(ended.unwrap_err().code(), Code::Unavailable);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn administration_does_not_wait_for_calls_of_others() {
        let (app, _dir, other) = app(&Arc::default());
        let (go_on, held) = channel::<()>();
        // The call waits for something without telling the engine.
        let busy = tokio::spawn(async move { other.call(move |_| Ok(held.recv())).await });
        wait::until("the other call runs", || app.shares.load().try_run().is_none());
        assert_eq!(timeout(wait::TIMEOUT, app.administer(|_| Ok(7))).await.unwrap().unwrap(), 7);
        drop(go_on);
        assert!(busy.await.unwrap().unwrap().is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_backup_into_the_folder_of_scheduled_ones_keeps_states_by_their_rule() {
        let (app, dir, _) = app(&Arc::default());
        let folder = dir.path().join("backup");
        let place = folder.to_str().unwrap().to_owned();
        let settings = BackupSettings {
            place: place.clone(),
            schedule: "6h".to_owned(),
            keep_last: 1,
            keep_daily: 0,
            keep_weekly: 0,
            keep_monthly: 0,
            ..BackupSettings::default()
        };
        app.backups.configure(&settings, 1);
        for _ in 0..2 {
            app.backup(place.clone()).await.unwrap();
        }
        assert_eq!(app.engine.backups().times(&folder).unwrap().len(), 1);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_read_that_needs_another_thread_is_repeated_there() {
        let (app, _dir, _) = app(&Arc::default());
        let here = std::thread::current().id();
        let read = move |_: &App| {
            supervision::begin_conversion(1 << 20)?;
            Ok(std::thread::current().id() == here)
        };
        assert!(!app.look("events", read).await.unwrap());
        assert!(
            app.look("events", move |_| Ok(std::thread::current().id() == here)).await.unwrap()
        );
    }
}
