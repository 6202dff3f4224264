//! Executes a list of operations in a transaction, and builds its results.

use bytes::Bytes;

use super::{ListEntry, OperationList, OperationResult, OperationResults, RecordOp};
use crate::api::engine::TransactionSession;
use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::transaction::{CommitInfo, Transaction};
use crate::document::Document;
use crate::error::{Error, Result};
use crate::host::suspension;
use crate::shard::entry::idempotency::request_id_reused_error;

/// The state of a list that is being executed.
struct ListExecution {
    transaction: Transaction,
    /// The results of the operations so far, as [`ListEntry::execute`] returns them.
    results: Vec<Option<Option<Record>>>,
    /// Size of the documents in `results`.
    result_bytes: usize,
    /// Whether [`TransactionSession::begin_list`] has returned.
    has_begun: bool,
}

impl ListExecution {
    fn begin(transaction: Transaction) -> Self {
        ListExecution { transaction, results: Vec::new(), result_bytes: 0, has_begun: false }
    }
}

impl OperationList {
    /// Executes the operations in the transaction from `begin`, and again in a new one after a conflict or a
    /// deadlock.
    pub(crate) fn run(
        &self,
        begin: impl FnOnce() -> Result<Transaction>,
        request: Option<&RequestId>,
    ) -> Result<OperationResults> {
        self.run_or_recover(begin, request, |_| Ok(None))
    }

    /// Like [`OperationList::run`]. After each failed attempt, calls `recover` with the error, and ends if it returns
    /// results.
    pub(crate) fn run_or_recover(
        &self,
        begin: impl FnOnce() -> Result<Transaction>,
        request: Option<&RequestId>,
        recover: impl Fn(&Error) -> Result<Option<OperationResults>>,
    ) -> Result<OperationResults> {
        // A call that was suspended for a wait has stashed its state, and takes it back here.
        let mut execution = match suspension::take_kept_value() {
            Some(execution) => execution,
            None => ListExecution::begin(begin()?),
        };
        // Retry until an attempt commits. A suspended call continues where it has stopped.
        let commit = loop {
            let error = match self.execute_remaining(&mut execution, request) {
                Ok(commit) => break commit,
                Err(error) if suspension::is_suspended() => {
                    suspension::keep_until_resumed(execution);
                    return Err(error);
                }
                Err(error) => error,
            };
            execution.transaction.rollback();
            if let Some(results) = recover(&error)? {
                return Ok(results);
            }
            match execution.transaction.retry(error.code())? {
                Some(next) => execution = ListExecution::begin(next),
                None => return Err(error),
            }
        };
        // Merge the results of the reads and the writes, in the order of the list.
        let commit = commit.expect("commit returns its info if it is asked to");
        let mut written_records = commit.records;
        let mut read_results = execution.results.into_iter();
        written_records.reverse();
        let results = self.operations.iter().map(|operation| match read_results.next().flatten() {
            Some(record) => OperationResult::Read(record),
            // A result that was looked up after a lost response has its records in this order only within each
            // collection.
            None => {
                let index = written_records
                    .iter()
                    .rposition(|record| record.collection == operation.collection);
                OperationResult::Written(written_records.remove(index.expect("one for each write")))
            }
        });
        Ok(OperationResults {
            transaction: commit.transaction,
            timestamp: commit.timestamp,
            results: results.collect(),
        })
    }

    /// Executes the operations that are left, and commits.
    fn execute_remaining(
        &self,
        execution: &mut ListExecution,
        request: Option<&RequestId>,
    ) -> Result<Option<CommitInfo>> {
        let session = execution.transaction.session();
        if !execution.has_begun {
            if let Some(commit) = session.begin_list(self, request)? {
                return Ok(Some(commit));
            }
            execution.has_begun = true;
        }
        for (index, operation) in self.operations.iter().enumerate().skip(execution.results.len()) {
            let result = operation.execute(session);
            let mut result = result.map_err(|error| error.note(format!("in operation {index}")))?;
            self.limit_result_bytes(
                &mut execution.result_bytes,
                result.as_mut().and_then(Option::as_mut),
            );
            execution.results.push(result);
        }
        // `true` asks for the `CommitInfo`.
        session.commit(true, request)
    }

    /// Makes the writes of a list that has no reads.
    pub(crate) fn write_in(&self, session: &dyn TransactionSession) -> Result<()> {
        self.operations.iter().try_for_each(|operation| operation.execute(session).map(drop))
    }

    /// Adds the size of a record to `result_bytes`, the size of those before it. Releases its document if this is too much.
    fn limit_result_bytes(&self, result_bytes: &mut usize, read_record: Option<&mut Record>) {
        let (Some(bytes_max), Some(record)) = (self.result_bytes_max, read_record) else { return };
        *result_bytes += record.document.len_bytes();
        // The transaction's own records have no sequence number yet. They share their memory with its writes.
        if *result_bytes > bytes_max && record.seq > 0 {
            record.document = Document::from_trusted(Bytes::new());
        }
    }

    /// Builds the results of a repeated request from its stored commit. Its reads run again.
    pub(crate) fn replay(
        &self,
        commit: CommitInfo,
        get: impl Fn(&str, &str) -> Result<Option<Record>>,
    ) -> Result<OperationResults> {
        // Within each collection, the stored records are in the order of the writes.
        let mut written_records = commit.records;
        let mut result_bytes = 0;
        let results = self.operations.iter().map(|operation| {
            let name = &operation.collection;
            if let RecordOp::Get(key) = &operation.op {
                let mut found = get(name, key)?;
                self.limit_result_bytes(&mut result_bytes, found.as_mut());
                return Ok(OperationResult::Read(found));
            }
            let index = written_records.iter().position(|record| record.collection == *name);
            let index = index.ok_or_else(|| request_id_reused_error("it wrote other records"))?;
            Ok(OperationResult::Written(written_records.remove(index)))
        });
        Ok(OperationResults {
            results: results.collect::<Result<_>>()?,
            transaction: commit.transaction,
            timestamp: commit.timestamp,
        })
    }
}

impl ListEntry {
    /// Executes the operation. Returns the record read, or `None` for a write.
    fn execute(&self, session: &dyn TransactionSession) -> Result<Option<Option<Record>>> {
        let name = &self.collection;
        match &self.op {
            RecordOp::Insert(key, document) => {
                let item = KeyedDocument { key: key.clone(), document: document.clone() };
                session.insert(name, item).map(|_| None)
            }
            RecordOp::Put(key, document, expect) => {
                session.put(name, key, document.clone(), *expect).map(|_| None)
            }
            RecordOp::Update(key, changes, expect) => {
                let document = changes.next_document(name, key, session.get(name, key, true)?)?;
                session.put(name, key, document, *expect).map(|_| None)
            }
            // `false` reads without locking the key for writing.
            RecordOp::Get(key) => session.get(name, key, false).map(Some),
        }
    }
}
