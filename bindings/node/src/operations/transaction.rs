//! The operations of a transaction, and of a collection within one.

use blockdb::api::calls::run_blocking;
use blockdb::{Code, Db, Error, LogBound, RequestId, Result, Transaction};

use crate::operations::cursor::ResultCursor;
use crate::operations::{NativeObject, unknown_operation_error};
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

/// Finds the first commit under the name of a transaction.
#[derive(Clone)]
pub struct CommitLookup {
    db: Db,
    id: RequestId,
}

impl CommitLookup {
    /// Adds the first commit to the error `already_committed`. Other errors stay as they are.
    fn explain(&self, error: Error) -> Result<NativeResponse> {
        match self.db.with_first_commit(&self.id, error) {
            (error, None) => Err(error),
            (error, commit) => Ok(NativeResponse::error(&error, commit.as_ref())),
        }
    }
}

/// A transaction that JavaScript holds.
pub struct OpenTransaction {
    pub tx: Transaction,
    /// Whether its database runs in this process.
    pub is_embedded: bool,
    /// `None` if the transaction has no name, or is that of an update.
    lookup: Option<CommitLookup>,
}

fn hold(tx: Transaction, is_embedded: bool, lookup: Option<CommitLookup>) -> NativeResponse {
    let open = OpenTransaction { tx, is_embedded, lookup };
    NativeResponse::Resource(NativeObject::Transaction(Box::new(open)))
}

/// Begins a transaction, which can be that of an update.
pub fn begin(db: &Db, is_update: bool, mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let options = request.transaction_options()?;
    match request.bound_request_id()? {
        None => Ok(hold(db.begin(options)?, db.is_embedded(), None)),
        Some(id) if is_update => {
            Ok(hold(db.begin_once(options, &id.of_update())?, db.is_embedded(), None))
        }
        Some(id) => {
            let lookup = CommitLookup { db: db.clone(), id };
            match db.begin_once(options, &id) {
                Ok(tx) => Ok(hold(tx, db.is_embedded(), Some(lookup))),
                Err(error) => lookup.explain(error),
            }
        }
    }
}

impl OpenTransaction {
    /// Runs an operation on the transaction itself.
    pub fn execute(&self, operation: &str, request: RequestDecoder<'_>) -> Result<NativeResponse> {
        match (self.execute_without_lookup(operation, request), &self.lookup) {
            (Err(error), Some(lookup)) => lookup.explain(error),
            (result, _) => result,
        }
    }

    fn execute_without_lookup(
        &self,
        operation: &str,
        mut request: RequestDecoder<'_>,
    ) -> Result<NativeResponse> {
        let tx = &self.tx;
        Ok(match operation {
            "commit" => ResponseWriter::new().json(&tx.commit_by_ref()?).into(),
            "id" => ResponseWriter::new().text(&tx.id()).into(),
            "rollback" => {
                tx.rollback();
                ().into()
            }
            // While a thread runs the transaction's function, its other calls are refused if they write, or would wait for
            // the transaction's locks. Only `blockdb/sync` needs this.
            "enter" => {
                tx.enter();
                ().into()
            }
            "leave" => {
                tx.leave();
                ().into()
            }
            "next_attempt" => {
                let code = request.read_optional(RequestDecoder::read_text)?.and_then(Code::parse);
                match tx.next_attempt(code)? {
                    Some(next) => hold(next, self.is_embedded, self.lookup.clone()),
                    None => ().into(),
                }
            }
            "again" => hold(tx.begin_next_attempt()?, self.is_embedded, self.lookup.clone()),
            _ => return Err(unknown_operation_error(operation)),
        })
    }
}

/// Operations on a collection within the transaction.
pub fn execute_on_collection(
    tx: &Transaction,
    name: &str,
    operation: &str,
    mut request: RequestDecoder<'_>,
) -> Result<NativeResponse> {
    let collection = tx.collection(name);
    Ok(match operation {
        "insert" => {
            ResponseWriter::new().text(&collection.insert(request.read_keyed_document()?)?).into()
        }
        "put" => {
            let key = request.read_text()?;
            let document = request.document()?;
            let key = collection.put(
                key,
                document,
                request.read_optional(RequestDecoder::read_number)?,
            )?;
            ResponseWriter::new().text(&key).into()
        }
        "put_change" => {
            let key = request.read_text()?;
            let change = request.model_change()?;
            // This can be two writes, so it cannot run again after a wait.
            let key = run_blocking(|| collection.put_change(key, &change))?;
            ResponseWriter::new().text(&key).into()
        }
        "get" => {
            let key = request.read_text()?;
            if request.read_flag()? {
                collection.get_for_update(key)?.into()
            } else {
                collection.get(key)?.into()
            }
        }
        // Commits, and returns the record that was written last under this key.
        "commit" => tx.commit_record(name, request.read_text()?)?.into(),
        "scan" => {
            let range = request.key_range()?;
            let limit = request.read_optional(RequestDecoder::read_number)?;
            if request.read_log_bound()? != LogBound::Open {
                return Err(Error::invalid("a transaction cannot read an earlier point in time"));
            }
            let records = collection.scan_range(range, limit)?;
            NativeResponse::Resource(NativeObject::Records(ResultCursor::new(records)))
        }
        "find" => {
            let records = collection.find_by_query(request.query()?).iter()?;
            NativeResponse::Resource(NativeObject::Records(ResultCursor::new(records)))
        }
        "count" => match request.read_optional(RequestDecoder::object)? {
            Some(filter) => ResponseWriter::new().number(collection.find(filter)?.count()?).into(),
            None => ResponseWriter::new().number(collection.count()?).into(),
        },
        "aggregate" => {
            ResponseWriter::new().documents(&collection.aggregate(&request.aggregate()?)?).into()
        }
        _ => return Err(unknown_operation_error(operation)),
    })
}
