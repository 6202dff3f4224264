//! The embedded engine with the rights of one authenticated caller. It is an [`Engine`] itself, so all
//! interfaces and all nested calls, such as operations within a transaction or a list, pass the same checks.

mod bulk;
mod feed;
mod session;

use std::path::Path;
use std::sync::Arc;

use crate::access::{AccessGuard, AuditTarget, Permission, PlannedWrites};
use crate::api::bulk_input::{BulkInput, BulkInsertOptions};
use crate::api::catalogue::{self, OperationTarget};
use crate::api::db::Db;
use crate::api::engine::{
    ChangeFeed, CollectionInfos, Engine, Events, OnBatchCommitted, RecordVisitor, Records,
    TransactionSession,
};
use crate::api::feed::{FeedQuery, FeedScope};
use crate::api::find::{Explain, FindQuery, Page};
use crate::api::operation::{OperationExecution, OperationResponse};
use crate::api::operation_list::{OperationList, OperationResults};
use crate::api::position::{LogBound, LogSpan};
use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::results::{BulkCause, BulkError, BulkResult};
use crate::api::server_engine::ServerEngine;
use crate::api::transaction::{CommitInfo, WrittenInfo};
use crate::api::trust::Trust;
use crate::backup::BackupReport;
use crate::database::Database;
use crate::document::Document;
use crate::error::{BulkStop, Code, Error, Result};
use crate::shard::entry::idempotency::request_id_reused_error;
use crate::shard::read::KeyRange;
use crate::transaction::TransactionOptions;

use bulk::AllowedItems;
use feed::AuthorizedFeed;
use session::AuthorizedSession;

/// Returns what a caller needs for the operation. An unknown name does not compile.
macro_rules! required_permission {
    ($on:ident, $name:literal) => {
        const { catalogue::required_permissions(OperationTarget::$on, $name) }
    };
}
use required_permission;

/// The database with the rights of one caller.
#[derive(Debug)]
pub struct AuthorizedEngine {
    engine: Box<dyn ServerEngine>,
    database: Arc<Database>,
    guard: Arc<AccessGuard>,
}

impl Db {
    /// Returns this embedded database with the rights of `guard`'s caller. Records written through it name
    /// the caller.
    #[doc(hidden)]
    pub fn with_access_guard(&self, guard: &Arc<AccessGuard>) -> Db {
        let database = self.database().clone();
        let actor = Some(guard.principal.name.clone());
        let engine =
            self.engine.acting_for(actor).expect("only called on the database of a server");
        let engine = AuthorizedEngine { engine, database, guard: guard.clone() };
        Db { engine: Arc::new(engine), trust: self.trust.clone() }
    }
}

impl AuthorizedEngine {
    /// Fails if a record with `document` would take the tenant of the collection `name` beyond a limit.
    fn check_quota(&self, name: &str, document: &Document) -> Result<()> {
        let mut writes = PlannedWrites::default();
        writes.add(&self.guard, name, document.len_bytes())?;
        writes.check(&self.database)
    }

    /// Runs `write` if `quota` has room for it. The repetition of a named write needs none.
    fn write_within<T>(
        &self,
        quota: Result<()>,
        request: Option<&RequestId>,
        write: impl FnOnce(Option<&RequestId>) -> Result<T>,
    ) -> Result<T> {
        let Err(refusal) = quota else { return write(request) };
        let request = request.filter(|id| self.database.lasting_name(id).is_some());
        let Some(id) = request.and_then(|id| id.only_as_repetition()) else { return Err(refusal) };
        write(Some(&id))
            .map_err(|error| if error.code() == Code::StorageFull { refusal } else { error })
    }
}

/// Checks the caller's right to an operation on the collection `$name`, or on its record `$key`.
macro_rules! check {
    ($self:ident, $operation:literal, $name:expr) => {
        $self.guard.check($operation, required_permission!(Collection, $operation), Some($name))?
    };
    ($self:ident, $operation:literal, $name:expr, $key:expr) => {
        $self.guard.check_key_access(
            $operation,
            required_permission!(Collection, $operation),
            Some($name),
            Some($key),
        )?
    };
}

impl Engine for AuthorizedEngine {
    fn perform(&self, execution: &dyn OperationExecution) -> Result<()> {
        let spec = execution.facts();
        let collection = execution.collection();
        let object = execution.object();
        self.guard.check_key_access(spec.name, spec.needs, collection, object)?;
        execution.check_limits(&self.database, &self.guard)?;
        let execute = || self.engine.execute(execution, Some(&self.guard));
        match (spec.is_audited(), collection) {
            (false, _) => execute(),
            (true, Some(name)) => {
                let audit_target = AuditTarget { index: object, hold: execution.hold() };
                self.guard.run_audited_on(spec.name, Some(name), audit_target, execute)
            }
            (true, None) => self.guard.run_audited(spec.name, object, execute),
        }
    }

    fn collections(&self, prefix: &str, after_name: Option<&str>) -> Result<CollectionInfos> {
        self.guard.check("collections", required_permission!(Database, "collections"), None)?;
        let infos = self.engine.collections(prefix, after_name)?;
        let guard = self.guard.clone();
        Ok(Box::new(infos.filter_map(move |info| match info {
            Ok(info) if !guard.principal.can_see(&info.name) => None,
            info => Some(info.map(|mut info| {
                info.hide(&guard, None);
                info
            })),
        })))
    }

    fn begin(&self, options: TransactionOptions) -> Result<Box<dyn TransactionSession>> {
        self.guard.check("begin", required_permission!(Database, "begin"), None)?;
        let is_read_only = options.read_only;
        let session = self.engine.begin(options)?;
        let guard = self.guard.clone();
        let database = self.database.clone();
        Ok(Box::new(AuthorizedSession::new(session, guard, database, is_read_only)))
    }

    fn run(
        &self,
        list: &OperationList,
        options: TransactionOptions,
        request: Option<&RequestId>,
    ) -> Result<OperationResults> {
        self.guard.check("run", required_permission!(Database, "run"), None)?;
        let mut writes = PlannedWrites::default();
        for (operation, name, document) in list.operations() {
            // Whether an update succeeds depends on the stored record.
            if operation == "update" {
                self.guard.check(
                    operation,
                    required_permission!(Transaction, "get"),
                    Some(name),
                )?;
            }
            let permission = match operation {
                "get" => required_permission!(Transaction, "get"),
                "put" | "update" => required_permission!(Transaction, "put"),
                _ => required_permission!(Transaction, "insert"),
            };
            self.guard.check(operation, permission, Some(name))?;
            if let Some(document) = document {
                writes.add(&self.guard, name, document.len_bytes())?;
            }
        }
        let run = |request: Option<&RequestId>| self.engine.run(list, options, request);
        self.write_within(writes.check(&self.database), request, run).map_err(|error| {
            let names = list.operations().map(|(_, name, _)| name);
            names.fold(error, |error, name| self.guard.redact_error(name, error))
        })
    }

    // Returns the stored result of the transaction that was committed under the id `request`.
    fn outcome(&self, request: &RequestId) -> Result<Option<CommitInfo>> {
        // The server includes the caller in the id of a commit, so this finds only the caller's own commits.
        self.engine.outcome(request)
    }

    fn find_commit(
        &self,
        request: &RequestId,
        abandoned_id: Option<&str>,
    ) -> Result<Option<CommitInfo>> {
        self.guard.check("begin", required_permission!(Database, "begin"), None)?;
        let commit = self.engine.find_commit(request, abandoned_id)?;
        // Another token can have stored an equal request.
        let may_write = |record: &WrittenInfo| {
            self.guard.principal.has_permission(Permission::Write, &record.collection)
        };
        if commit.as_ref().is_some_and(|commit| !commit.records.iter().all(may_write)) {
            return Err(request_id_reused_error(
                "it has written to a collection that your token cannot write to; use a new name, or add \
                 what distinguishes this write to its request",
            ));
        }
        Ok(commit)
    }

    fn changes(&self, query: &FeedQuery) -> Result<Events> {
        let scope = match &query.scope {
            FeedScope::Collection(name) => {
                check!(self, "changes", name);
                return self.engine.changes(query);
            }
            FeedScope::Prefix(prefix) => {
                self.guard.check("changes", required_permission!(Database, "changes"), None)?;
                feed::permitted_scope(&self.guard, "changes", prefix)?
            }
        };
        let principal = self.guard.current_principal()?;
        let events = self.engine.changes(&FeedQuery { scope, ..query.clone() })?;
        Ok(Box::new(events.filter(move |event| match event {
            Ok(event) => principal.has_permission(Permission::Follow, event.item.collection()),
            Err(_) => true,
        })))
    }

    fn watch(&self, query: &FeedQuery) -> Result<Box<dyn ChangeFeed>> {
        let scope = match &query.scope {
            FeedScope::Collection(name) => {
                check!(self, "watch", name);
                query.scope.clone()
            }
            FeedScope::Prefix(prefix) => {
                self.guard.check("watch", required_permission!(Database, "watch"), None)?;
                feed::permitted_scope(&self.guard, "watch", prefix)?
            }
        };
        Ok(Box::new(AuthorizedFeed {
            feed: self.engine.watch(&FeedQuery { scope, ..query.clone() })?,
            guard: self.guard.clone(),
            database: self.database.clone(),
            first_principal: self.guard.current_principal()?,
            lost_collection: None,
        }))
    }

    fn backup(&self, dir: &Path) -> Result<BackupReport> {
        self.guard.check("backup", required_permission!(Database, "backup"), None)?;
        let folder = dir.to_string_lossy();
        self.guard.run_audited("backup", Some(&folder), || self.engine.backup(dir))
    }

    fn close(&self) -> Result<()> {
        let detail = "a client cannot close the database of a server";
        Err(Error::new(Code::PermissionDenied, detail))
    }

    fn insert(
        &self,
        name: &str,
        item: KeyedDocument,
        request: Option<&RequestId>,
    ) -> Result<Record> {
        check!(self, "insert", name);
        let quota = self.check_quota(name, &item.document);
        self.write_within(quota, request, |request| self.engine.insert(name, item, request))
            .map_err(|error| self.guard.redact_error(name, error))
    }

    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expected_revision: Option<u64>,
        request: Option<&RequestId>,
    ) -> Result<Record> {
        check!(self, "put", name);
        let quota = self.check_quota(name, &document);
        self.write_within(quota, request, |request| {
            self.engine.put(name, key, document, expected_revision, request)
        })
        .map_err(|error| self.guard.redact_error(name, error))
    }

    // A bulk insert whose options include the rules for skipping items, which only servers set.
    fn insert_by_rules(
        &self,
        name: &str,
        items: &mut dyn Iterator<Item = BulkInput>,
        mut options: BulkInsertOptions,
        on_commit: OnBatchCommitted<'_>,
    ) -> Result<BulkResult> {
        check!(self, "insert_many", name);
        let mut allowed_items = AllowedItems::new(self, name, items, options.batch)?;
        // A caller who may not read must not learn whether a stored document equals its guess.
        options.skip_policy.should_skip_identical &= self.guard.may_see_documents(name);
        let hide_identical = |result: &mut BulkResult| {
            if !self.guard.may_see_documents(name) {
                result.change_cause(BulkCause::IDENTICAL, Code::DuplicateKey.as_str(), u64::MAX);
            }
        };
        let mut on_commit = |done_count: u64, result: &BulkResult| {
            let mut result = result.clone();
            hide_identical(&mut result);
            on_commit(done_count, &result);
        };
        let result = self.engine.insert_by_rules(name, &mut allowed_items, options, &mut on_commit);
        let mut result = result.map_err(|error| self.guard.redact_error(name, error))?;
        hide_identical(&mut result);
        for error in &mut result.errors {
            *error = BulkError::new(error.index, &self.guard.redact_error(name, error.to_error()));
        }
        match allowed_items.stop_error {
            None => Ok(result),
            Some(error) => {
                Err(error
                    .with_bulk_stop_and_remark(BulkStop { item: None, inserted: result.inserted }))
            }
        }
    }

    fn get(&self, name: &str, key: &str, revision: Option<u64>) -> Result<Option<Record>> {
        check!(self, "get", name, key);
        self.engine.get(name, key, revision)
    }

    fn get_as_of(&self, name: &str, key: &str, as_of: LogBound) -> Result<Option<Record>> {
        check!(self, "get", name, key);
        self.engine.get_as_of(name, key, as_of)
    }

    fn get_many(&self, name: &str, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        check!(self, "get_many", name);
        self.engine.get_many(name, keys)
    }

    fn history(&self, name: &str, key: &str) -> Result<Vec<Record>> {
        check!(self, "history", name, key);
        self.engine.history(name, key)
    }

    fn scan(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
    ) -> Result<Records> {
        check!(self, "scan", name);
        self.engine.scan(name, range, limit, as_of)
    }

    fn scan_each(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
        visit: RecordVisitor<'_>,
    ) -> Result<()> {
        check!(self, "scan", name);
        self.engine.scan_each(name, range, limit, as_of, visit)
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        check!(self, "find", name);
        self.engine.find(name, query)
    }

    fn page(
        &self,
        name: &str,
        query: &FindQuery,
        limit: u64,
        cursor: Option<&str>,
    ) -> Result<Page> {
        check!(self, "page", name);
        self.engine.page(name, query, limit, cursor)
    }

    fn explain(&self, name: &str, query: &FindQuery) -> Result<Explain> {
        check!(self, "explain", name);
        self.engine.explain(name, query)
    }

    fn count(&self, name: &str, query: Option<&FindQuery>) -> Result<u64> {
        check!(self, "count", name);
        self.engine.count(name, query)
    }

    fn revisions(&self, name: &str, span: LogSpan) -> Result<Records> {
        check!(self, "changes", name);
        self.engine.revisions(name, span)
    }

    fn get_verified(&self, name: &str, key: &str, trust: &Trust) -> Result<Record> {
        check!(self, "get_verified", name, key);
        self.engine.get_verified(name, key, trust)
    }

    fn scan_verified(
        &self,
        name: &str,
        after: Option<u64>,
        until: Option<u64>,
        trust: &Arc<Trust>,
    ) -> Result<Records> {
        check!(self, "scan_verified", name);
        self.guard.check_may_see_documents("scan_verified", name)?;
        self.engine.scan_verified(name, after, until, trust)
    }
}
