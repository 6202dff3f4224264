//! The operations of a transaction, and of a collection within one.

use blockdb::{Code, Error, LogBound, Result, Transaction};

use crate::operations::cursor::ResultCursor;
use crate::operations::{NativeObject, unknown_operation_error};
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

/// Operations on the transaction itself.
pub fn execute(
    tx: &Transaction,
    operation: &str,
    mut request: RequestDecoder<'_>,
) -> Result<NativeResponse> {
    Ok(match operation {
        "commit" => ResponseWriter::new().json(&tx.commit_by_ref()?).into(),
        "id" => ResponseWriter::new().text(&tx.id()).into(),
        "rollback" => {
            tx.rollback();
            ().into()
        }
        // While a thread runs the transaction's function, its other calls are refused instead of waiting for the
        // transaction's locks. Only `blockdb/sync` needs this.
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
                Some(next) => NativeResponse::Resource(NativeObject::Transaction(next.into())),
                None => ().into(),
            }
        }
        "again" => {
            NativeResponse::Resource(NativeObject::Transaction(tx.begin_next_attempt()?.into()))
        }
        _ => return Err(unknown_operation_error(operation)),
    })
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
