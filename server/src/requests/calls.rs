//! Runs calls of the database. They block on locks and disks, so they run on threads for blocking work, except for
//! reads of a few records that are in memory. `admission` decides which calls may run.

use std::path::Path;

use blockdb::api::catalogue::{OperationTarget, required_permissions};
use blockdb::unstable::access::Tenant;
use blockdb::unstable::supervision;
use blockdb::{BackupReport, Code, Error, Result};
use futures_util::future::Either;
use tokio::runtime::Handle;

use crate::app::App;
use crate::requests::admission::{AdmissionPermit, CallSupervisor, CallerPermits, PermitKind};
use crate::requests::middleware::deadline;
use crate::requests::write_tracking::{LastWrite, track_blocking_writes};
use crate::tasks::{Task, TypeErasedResult, downcast_result, erase_type, spawn_blocking};

/// A call without its type, so that the code around it is compiled once and not for each operation.
type BoxedCall = Box<dyn FnOnce(&App) -> Result<TypeErasedResult> + Send>;

fn box_call<T: Send + 'static>(work: impl FnOnce(&App) -> Result<T> + Send + 'static) -> BoxedCall {
    Box::new(|app| work(app).map(erase_type))
}

impl App {
    /// The tenant of the caller, if it has one.
    pub fn tenant(&self) -> Option<&Tenant> {
        self.caller.as_ref().and_then(|caller| caller.access_guard.principal.tenant.as_deref())
    }

    /// The permits that the caller can get.
    pub fn caller_permits(&self) -> CallerPermits {
        self.permit_pools.load().for_tenant(self.tenant())
    }

    /// Runs `work` on a blocking thread. Fails with `rate_limited` if too many calls are waiting. If the client
    /// disconnects, long reads in `work` fail, and so do waits for locks and writes that have no locks yet. Other
    /// writes run to their end.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.call_boxed(box_call(work)).await.map(downcast_result)
    }

    async fn call_boxed(&self, work: BoxedCall) -> Result<TypeErasedResult> {
        let (permits, queue_permit) = self.reserve_queue_slots(1)?;
        let call_permit = permits.acquire(PermitKind::Call).await?;
        self.join_call(self.spawn_call(permits, queue_permit, Some(call_permit), true, work)).await
    }

    /// Runs the operation of an administrator. It does not wait for calls of other clients.
    pub async fn call_as_admin<T: Send + 'static>(
        &self,
        work: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.call_as_admin_boxed(box_call(work)).await.map(downcast_result)
    }

    async fn call_as_admin_boxed(&self, work: BoxedCall) -> Result<TypeErasedResult> {
        if self.tenant().is_some() {
            return self.call_boxed(work).await;
        }
        let pools = self.permit_pools.load_full();
        let admin_permit = pools.acquire_admin().await?;
        self.join_call(self.spawn_call(pools.for_tenant(None), admin_permit, None, true, work))
            .await
    }

    /// Starts `work` on a blocking thread. `held_permit` is held until its end. `call_permit` is returned earlier if the call
    /// waits or takes long.
    pub fn spawn_call<T: Send + 'static>(
        &self,
        permits: CallerPermits,
        held_permit: AdmissionPermit,
        call_permit: Option<AdmissionPermit>,
        cancel_on_disconnect: bool,
        work: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Task<Result<T>> {
        let app = self.clone();
        let remaining_ms = deadline::max_lock_wait_ms();
        let last_write = LastWrite::current();
        spawn_blocking(move || {
            let _permit = held_permit;
            let work = || {
                app.transactions.run_nested(app.enclosing_transactions.as_deref(), || work(&app))
            };
            let supervisor = CallSupervisor::new(permits, app.client.clone(), cancel_on_disconnect);
            let work = || {
                track_blocking_writes(last_write.as_ref(), || {
                    supervision::with_lock_timeout(remaining_ms, work)
                })
            };
            supervisor.supervise(call_permit, work).map_err(|error| match error.code() {
                // The replica has moved to another node, where clients can continue.
                Code::Closed if app.unrestricted_engine.status().is_secondary_group => {
                    Error::new(Code::Unavailable, error.detail())
                }
                _ => error,
            })
        })
    }

    async fn join_call<T: 'static>(&self, task: Task<Result<T>>) -> Result<T> {
        task.await.map_err(|_| self.count_panic_and_make_error())?
    }

    /// Takes permits of the queue for the database, for `count` operations. Fails with `rate_limited` if the queue is
    /// full.
    pub fn reserve_queue_slots(&self, count: u32) -> Result<(CallerPermits, AdmissionPermit)> {
        let permits = self.caller_permits();
        let slot = permits.try_acquire(PermitKind::Queue, count as usize).ok_or_else(|| {
            let detail = "too many calls wait for the database; try again in a moment";
            Error::new(Code::RateLimited, detail)
        })?;
        Ok((permits, slot))
    }

    /// Reads a few records of `collection` with `work` on the current thread, because switching threads would cost
    /// more than the read. Uses [`App::run_blocking`] instead if too many calls are running, if the read needs the disk, or if
    /// it is recorded in the audit log.
    pub async fn point_read<T: Send + 'static>(
        &self,
        collection: &str,
        work: impl Fn(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if let Some(result) = self.try_read_inline(collection, &work) {
            result
        } else {
            self.run_blocking(work).await
        }
    }

    /// Like [`App::point_read`], but returns `None` if `work` needs another thread.
    pub fn try_read_inline<T>(
        &self,
        collection: &str,
        work: impl Fn(&App) -> Result<T>,
    ) -> Option<Result<T>> {
        if !self.is_read_unaudited(collection) {
            return None;
        }
        let pools = self.permit_pools.load();
        let _permit = match self.tenant() {
            None => Either::Left(pools.try_acquire_call()?),
            tenant => Either::Right(pools.for_tenant(tenant).try_acquire(PermitKind::Call, 1)?),
        };
        supervision::try_non_blocking(|| work(self))
    }

    /// Runs `work`, which reads or writes one record of `collection` in an open transaction. Like
    /// [`App::point_read`], it uses the current thread unless it has to wait, or its request has many `bytes`.
    pub async fn transaction_step<T: Send + 'static>(
        &self,
        collection: &str,
        bytes: usize,
        work: impl Fn(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let is_short = bytes <= supervision::NON_BLOCKING_BYTES_MAX
            && !self.transactions.spans_groups()
            && self.is_read_unaudited(collection);
        let permits = self.caller_permits();
        if is_short && let Some(permit) = permits.try_acquire(PermitKind::Call, 1) {
            // The supervisor charges the memory of the transaction.
            let supervisor = CallSupervisor::new(permits, self.client.clone(), true);
            let attempt = || supervision::try_non_blocking(|| work(self));
            if let Some(result) = supervisor.supervise(Some(permit), attempt) {
                return result;
            }
        }
        self.run_blocking(work).await
    }

    /// Runs `work`, which reads a feed. It waits for a permit however many calls are waiting, because the number of
    /// feeds is limited.
    pub async fn run_feed_read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let permits = self.caller_permits();
        let permit = permits.acquire(PermitKind::Call).await?;
        // With a slot in the queue, a long read returns its permit like other calls.
        let (slot, permit) = match permits.try_acquire(PermitKind::Queue, 1) {
            Some(slot) => (slot, Some(permit)),
            None => (permit, None),
        };
        self.join_call(self.spawn_call(permits, slot, permit, true, work)).await
    }

    /// Ends a transaction. This takes no permit, because it must not queue behind calls that wait for the locks it
    /// releases.
    pub async fn call_without_admission<T: Send + 'static>(
        &self,
        work: impl FnOnce(&App) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let app = self.clone();
        let last_write = LastWrite::current();
        let work = move || track_blocking_writes(last_write.as_ref(), || work(&app));
        let result = spawn_blocking(work).await;
        result.unwrap_or_else(|join_error| std::panic::resume_unwind(join_error.into_panic()))
    }

    /// Runs `work`, which takes long without reading or writing records, such as parsing a large body.
    pub async fn run_cpu_bound<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let cpu_permit = self.caller_permits().acquire_cpu(true).await;
        let compute = move || {
            let _permit = cpu_permit;
            work()
        };
        match spawn_blocking(compute).await {
            Ok(result) => result,
            Err(join_error) => std::panic::resume_unwind(join_error.into_panic()),
        }
    }

    /// Waits for `message` of the client on a blocking thread. Fails if the caller loses its rights meanwhile.
    pub fn wait_for_client<T>(&self, message: impl Future<Output = T>) -> Result<T> {
        supervision::release_cpu_permit();
        Handle::current().block_on(async {
            let Some(client) = &self.client else { return Ok(message.await) };
            tokio::select! {
                biased;
                error = client.wait_for_cancellation(false) => Err(error),
                message = message => Ok(message),
            }
        })
    }

    /// Backs up to a folder on the server, or to `backup.place` if `folder` is empty. The path must be absolute,
    /// because clients do not know the server's working directory. The backup continues if the client disconnects,
    /// because the next one would have to begin again.
    pub async fn backup(&self, folder: String) -> Result<BackupReport> {
        self.backups.wait_for_config_reload().await;
        // The default retention would delete restore points that `backup.keep_daily` and similar settings keep.
        if folder.is_empty() || self.backups.writes_to(Path::new(&folder)) {
            return self.backup_to_destination().await;
        }
        if !Path::new(&folder).is_absolute() {
            return Err(Error::invalid(format!(
                "the folder of a backup must be an absolute path on the server, found {folder:?}"
            )));
        }
        let (permits, slot) = self.reserve_queue_slots(1)?;
        let back_up = move |app: &App| {
            let report = app.db.backup(&folder)?;
            app.backups.describe_server_in(&app.unrestricted_engine, Path::new(&folder))?;
            Ok(report)
        };
        self.join_call(self.spawn_call(permits, slot, None, false, back_up)).await
    }

    async fn backup_to_destination(&self) -> Result<BackupReport> {
        let back_up = |app: &App| {
            // A refusal is written to the audit log, so it needs a thread that may wait.
            if let Some(caller) = &app.caller {
                caller.access_guard.check(
                    "backup",
                    required_permissions(OperationTarget::Database, "backup"),
                    None,
                )?;
            }
            Handle::current().block_on(app.backups.await_inherited_plan(&app.unrestricted_engine));
            let destination = app.backups.destination()?;
            let run =
                || Handle::current().block_on(app.backups.back_up_now(&app.unrestricted_engine));
            match &app.caller {
                Some(caller) => caller.access_guard.run_audited("backup", Some(&destination), run),
                None => run(),
            }
        };
        let (permits, slot) = self.reserve_queue_slots(1)?;
        self.join_call(self.spawn_call(permits, slot, None, false, back_up)).await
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
    use crate::requests::middleware::RequestClient;

    /// An app that runs one call at a time, its folder, and the same app for a request of this client.
    fn test_app(client: &Arc<RequestClient>) -> (App, tempfile::TempDir, App) {
        let dir = tempfile::tempdir().unwrap();
        let app = App::new(Db::open(dir.path().join("data")).unwrap(), 1, 4);
        let mut extensions = Extensions::new();
        extensions.insert(client.clone());
        let client_app = app.for_request(&extensions).unwrap();
        (app, dir, client_app)
    }

    /// A read that never finds anything.
    fn read_for_ever(_: &App) -> Result<()> {
        loop {
            supervision::check_cancelled_now()?;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_long_read_leaves_its_permit_to_short_calls_and_ends_with_its_client() {
        let client = Arc::new(RequestClient::default());
        let (app, _dir, client_app) = test_app(&client);
        let reading = tokio::spawn(async move { client_app.run_blocking(read_for_ever).await });
        for _ in 0..3 {
            assert_eq!(
                timeout(wait::TIMEOUT, app.run_blocking(|_| Ok(7))).await.unwrap().unwrap(),
                7
            );
        }
        assert!(!reading.is_finished());
        client.mark_client_gone();
        let result = timeout(wait::TIMEOUT, reading).await.unwrap().unwrap();
        assert_eq!(result.unwrap_err().code(), Code::Unavailable);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn administration_does_not_wait_for_calls_of_others() {
        let (app, _dir, other) = test_app(&Arc::default());
        let (resume, resume_rx) = channel::<()>();
        // The call waits for something without telling the engine.
        let busy =
            tokio::spawn(async move { other.run_blocking(move |_| Ok(resume_rx.recv())).await });
        wait::until("the other call runs", || app.permit_pools.load().try_acquire_call().is_none());
        assert_eq!(timeout(wait::TIMEOUT, app.call_as_admin(|_| Ok(7))).await.unwrap().unwrap(), 7);
        drop(resume);
        assert!(busy.await.unwrap().unwrap().is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_backup_into_the_folder_of_scheduled_ones_keeps_states_by_their_rule() {
        let (app, dir, _) = test_app(&Arc::default());
        let folder = dir.path().join("backup");
        let destination = folder.to_str().unwrap().to_owned();
        let settings = BackupSettings {
            place: destination.clone(),
            schedule: "6h".to_owned(),
            keep_last: 1,
            keep_daily: 0,
            keep_weekly: 0,
            keep_monthly: 0,
            ..BackupSettings::default()
        };
        app.backups.configure(&settings, 1);
        for _ in 0..2 {
            app.backup(destination.clone()).await.unwrap();
        }
        let report =
            blockdb_storage::verify_backup(&blockdb::Options::new(), &folder, &Default::default());
        assert_eq!(report.unwrap().states.len(), 1);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_read_that_needs_another_thread_is_repeated_there() {
        let (app, _dir, _) = test_app(&Arc::default());
        let test_thread_id = std::thread::current().id();
        let read = move |_: &App| {
            supervision::begin_json_conversion(1 << 20)?;
            Ok(std::thread::current().id() == test_thread_id)
        };
        assert!(!app.point_read("events", read).await.unwrap());
        assert!(
            app.point_read("events", move |_| Ok(std::thread::current().id() == test_thread_id))
                .await
                .unwrap()
        );
    }
}
