//! The operations of a database as gRPC calls. After a temporary error, reads are repeated, and writes are
//! repeated with the same request id. Administrative operations are not repeated.

use std::sync::Arc;

use std::path::Path;

use blockdb_proto::v1;

use crate::api::Db;
use crate::api::bulk_input::{BulkInput, BulkInsertOptions};
use crate::api::engine::{
    ChangeFeed, CollectionInfos, Engine, Events, OnBatchCommitted, ReadOnlyOpener, Records,
    TransactionSession,
};
use crate::api::feed::{Event, FeedItem, FeedQuery, FeedScope};
use crate::api::find::{Explain, FindQuery, Page};
use crate::api::leaves::{VerifiedLeafRef, VerifiedLeaves};
use crate::api::operation::OperationExecution;
use crate::api::operation_list::{OperationList, OperationResult, OperationResults};
use crate::api::position::{LogBound, LogSpan};
use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::results::BulkResult;
use crate::api::transaction::CommitInfo;
use crate::api::trust::Trust;
use crate::backup::BackupReport;
use crate::client::client::RemoteEngine;
use crate::client::feed::{RemoteFeed, warn_of_missing_removals};
use crate::client::session::RemoteSession;
use crate::client::stream::resuming::RemainingRead;
use crate::client::transport::writes::Verdicts;
use crate::client::transport::{ClientTransport, RetryPolicy, call_rpc, grpc_call_fn, read_rpc};
use crate::client::{import, multipart, named_operations, verified, wire};
use crate::collection::CollectionId;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::suspension;
use crate::shard::read::KeyRange;
use crate::transaction::TransactionOptions;
use crate::verify::{VerifyOptions, VerifyReport};

impl RemoteEngine {
    /// Runs a write, which the caller may have named by `request`.
    fn run_write<T, F>(
        &self,
        request: Option<&RequestId>,
        write: impl FnOnce(Arc<ClientTransport>) -> F,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let result = self.transport.run_write(write);
        result.map_err(|error| if request.is_some() { error.of_named_write() } else { error })
    }
}

impl Engine for RemoteEngine {
    // Executes an operation that is named in the request, such as an administrative one.
    fn perform(&self, execution: &dyn OperationExecution) -> Result<()> {
        named_operations::perform(&self.transport, execution)
    }

    fn collections(&self, prefix: &str, last_name: Option<&str>) -> Result<CollectionInfos> {
        let prefix = prefix.to_owned();
        let mut infos =
            self.transport.run_operation(|transport| multipart::collections(transport, prefix))?;
        infos.retain(|info| last_name.is_none_or(|last| info.name.as_str() > last));
        Ok(Box::new(infos.into_iter().map(Ok)))
    }

    fn begin(&self, options: TransactionOptions) -> Result<Box<dyn TransactionSession>> {
        RemoteSession::begin(&self.transport, self.transport.deadline(), options, None)
    }

    // Runs a list of operations as one transaction.
    fn run(
        &self,
        list: &OperationList,
        options: TransactionOptions,
        request: Option<&RequestId>,
    ) -> Result<OperationResults> {
        let write_tracker = self.transport.write_tracker.clone();
        let id = request.copied();
        let response = self.run_write(request, |transport| {
            let operations = list.to_json();
            let has_small_results = list.is_short_write();
            let options = Some(wire::encode_transaction_options(&options));
            async move {
                let transact = |id| {
                    let request = v1::TransactRequest { operations, options, request: Some(id) };
                    multipart::transact(transport, request, has_small_results)
                };
                write_tracker.send_with_request_id(id, None, transact).await
            }
        })?;
        let results = response.results.into_iter().map(|result| {
            match wire::required_field(result.result, "result")? {
                v1::operation_result::Result::Written(written) => {
                    Ok(OperationResult::Written(wire::decode_written_record(written)))
                }
                v1::operation_result::Result::Read(read) => {
                    Ok(OperationResult::Read(read.record.map(wire::decode_record).transpose()?))
                }
            }
        });
        Ok(OperationResults {
            transaction: response.transaction,
            timestamp: response.timestamp,
            results: results.collect::<Result<_>>()?,
        })
    }

    fn outcome(&self, request: &RequestId) -> Result<Option<CommitInfo>> {
        let request = v1::FindCommitRequest { name: Some(wire::encode_request_id(request)) };
        let v1::CommitResponse { transaction, timestamp, records } =
            self.transport.run_operation(|transport| multipart::find_commit(transport, request))?;
        let records = records.into_iter().map(wire::decode_written_record).collect();
        Ok((!transaction.is_empty()).then_some(CommitInfo { transaction, timestamp, records }))
    }

    fn changes(&self, query: &FeedQuery) -> Result<Events> {
        let FeedQuery { scope, after, until, filter } = query;
        match (RemoteFeed::begin(self.transport.clone(), query, false), scope) {
            // A server of 0.3 has the past of one collection only as its revisions. Any other one refuses this call too.
            (Err(error), FeedScope::Collection(name))
                if error.code() == Code::InvalidArgument && filter.is_none() =>
            {
                let records = self.revisions(name, LogSpan { after: *after, until: *until })?;
                warn_of_missing_removals();
                let to_event = |record: Record| Event {
                    cursor: record.cursor(),
                    item: FeedItem::Record(record),
                    ends_commit: false,
                };
                Ok(Box::new(records.map(move |record| record.map(to_event))))
            }
            (feed, _) => Ok(Box::new(feed?)),
        }
    }

    fn watch(&self, query: &FeedQuery) -> Result<Box<dyn ChangeFeed>> {
        Ok(Box::new(RemoteFeed::begin(self.transport.clone(), query, true)?))
    }

    fn backup(&self, dir: &Path) -> Result<BackupReport> {
        // The other process can have another working directory.
        let absolute_dir = self.transport.is_local().then(|| std::path::absolute(dir)).transpose();
        let absolute_dir = absolute_dir.map_err(|error| Error::storage("find", dir, error))?;
        let dir = absolute_dir.as_deref().unwrap_or(dir);
        let folder =
            dir.to_str().ok_or_else(|| Error::invalid("the folder's name is not UTF-8"))?;
        let request = v1::BackupRequest { folder: folder.to_owned() };
        wire::decode_json(
            &call_rpc!(self.transport, RetryPolicy::UntilSentNoDeadline, backup, request)?.json,
        )
    }

    fn database_id(&self) -> Option<CollectionId> {
        self.transport.identity.id()
    }

    // Opens the folder read-only, if this is a local client of its owner.
    fn shared_folder(&self) -> Option<ReadOnlyOpener<'_>> {
        let server = self.transport.local_server()?;
        Some(Box::new(move || server.open_read_only()))
    }

    fn close(&self) -> Result<()> {
        self.transport.close()
    }

    fn insert(
        &self,
        name: &str,
        item: KeyedDocument,
        request: Option<&RequestId>,
    ) -> Result<Record> {
        let batcher = self.batcher.clone();
        let id = request.copied();
        let record = self.run_write(request, |transport| {
            let collection = name.to_owned();
            let item = Some(wire::encode_item(&item));
            async move {
                let insert = async |id| {
                    let transaction = None;
                    let request = Some(id);
                    let insert = v1::InsertRequest { collection, item, transaction, request };
                    batcher.insert(&transport, insert).await
                };
                transport.write_tracker.send_with_request_id(id, None, insert).await
            }
        });
        wire::decode_inserted_record(record?, item.document)
    }

    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expect: Option<u64>,
        request: Option<&RequestId>,
    ) -> Result<Record> {
        let id = request.copied();
        let record = self.run_write(request, |transport| {
            let collection = name.to_owned();
            let key = key.to_owned();
            let destination = transport.leader_destination(name);
            let document = Some(wire::document(&document));
            async move {
                let put = |id| {
                    let collection = collection.clone();
                    let key = key.clone();
                    let transaction = None;
                    let request = Some(id);
                    let put =
                        v1::PutRequest { collection, key, document, expect, transaction, request };
                    transport.call_write(
                        transport.deadline(),
                        RetryPolicy::Idempotent,
                        &destination,
                        transport.begin_write(Verdicts::OF_REQUEST),
                        grpc_call_fn!(put, put),
                    )
                };
                transport
                    .write_tracker
                    .send_with_request_id(id, Some((&collection, &key)), put)
                    .await
            }
        });
        wire::decode_record(record?)
    }

    // A bulk insert with the options that only servers set.
    fn insert_by_rules(
        &self,
        name: &str,
        items: &mut dyn Iterator<Item = BulkInput>,
        options: BulkInsertOptions,
        on_commit: OnBatchCommitted<'_>,
    ) -> Result<BulkResult> {
        // The items can be taken only once, so this must not run again because of a wait.
        suspension::run_blocking(|| import::insert_many(self, name, items, options, on_commit))
    }

    fn get(&self, name: &str, key: &str, revision: Option<u64>) -> Result<Option<Record>> {
        let batcher = self.batcher.clone();
        let response = self.transport.run_operation(|transport| {
            let collection = name.to_owned();
            let key = key.to_owned();
            let request = v1::GetRequest { collection, key, revision, ..Default::default() };
            async move { batcher.get(&transport, request).await }
        });
        response?.record.map(wire::decode_record).transpose()
    }

    fn get_as_of(&self, name: &str, key: &str, as_of: LogBound) -> Result<Option<Record>> {
        let request = v1::GetRequest {
            collection: name.to_owned(),
            key: key.to_owned(),
            as_of: wire::encode_log_bound(as_of),
            ..Default::default()
        };
        read_rpc!(self.transport, name, get, request)?.record.map(wire::decode_record).transpose()
    }

    fn get_many(&self, name: &str, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        self.transport.run_operation(|transport| {
            let keys = keys.iter().map(|key| (*key).to_owned()).collect();
            multipart::get_many(transport, name.to_owned(), keys)
        })
    }

    fn history(&self, name: &str, key: &str) -> Result<Vec<Record>> {
        self.transport.run_operation(|transport| {
            multipart::history(transport, name.to_owned(), key.to_owned())
        })
    }

    fn scan(
        &self,
        name: &str,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
    ) -> Result<Records> {
        RemainingRead::Scan { range: range.clone(), limit, as_of }.read(&self.transport, name)
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        RemainingRead::for_query(query).read(&self.transport, name)
    }

    fn page(
        &self,
        name: &str,
        query: &FindQuery,
        limit: u64,
        cursor: Option<&str>,
    ) -> Result<Page> {
        let warnings = query.warnings.clone();
        // The last argument is the id of a transaction.
        let query = wire::query(name, query, None)?;
        let cursor = cursor.map(str::to_owned);
        self.transport
            .run_operation(|transport| multipart::page(transport, (query, warnings), limit, cursor))
    }

    fn explain(&self, name: &str, query: &FindQuery) -> Result<Explain> {
        let request = wire::query(name, query, None)?;
        wire::decode_json(&read_rpc!(self.transport, name, explain, request)?.json)
    }

    fn count(&self, name: &str, query: Option<&FindQuery>) -> Result<u64> {
        let as_of = query.map_or(LogBound::Open, |query| query.as_of);
        let request = v1::CountRequest {
            collection: name.to_owned(),
            filter: query.map(|query| wire::encode_object(&query.filter)).transpose()?,
            transaction: None,
            as_of: wire::encode_log_bound(as_of),
            all_revisions: query.is_some_and(|query| query.all_revisions),
            count_left_out: query.is_some_and(|query| query.warnings.is_some()),
        };
        let response = read_rpc!(self.transport, name, count, request)?;
        wire::collect_warnings(response.left_out, query.and_then(|query| query.warnings.as_ref()));
        Ok(response.count)
    }

    fn revisions(&self, name: &str, span: LogSpan) -> Result<Records> {
        RemainingRead::Changes(span).read(&self.transport, name)
    }

    fn get_verified(&self, name: &str, key: &str, trust: &Trust) -> Result<Record> {
        verified::get(self, name, key, trust)
    }

    fn scan_verified(
        &self,
        name: &str,
        after: Option<u64>,
        until: Option<u64>,
        trust: &Arc<Trust>,
    ) -> Result<Records> {
        verified::scan(self, name, after, until, trust)
    }

    fn visit_leaves(
        &self,
        log: (&str, &str),
        seqs: std::ops::Range<u64>,
        trust: &Arc<Trust>,
        visit: &mut dyn FnMut(&[VerifiedLeafRef<'_>]) -> Result<()>,
    ) -> Result<()> {
        verified::visit_leaves(self, log, seqs, trust, visit)
    }

    fn leaves_verified(
        &self,
        name: &str,
        first_seq: u64,
        end_seq: u64,
        trust: &Arc<Trust>,
    ) -> Result<VerifiedLeaves> {
        verified::scan_leaves(self, name, first_seq, end_seq, trust)
    }

    fn verify_as_client(
        &self,
        db: &Db,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Option<Result<VerifyReport>> {
        Some(db.verify_server(options, progress))
    }
}
