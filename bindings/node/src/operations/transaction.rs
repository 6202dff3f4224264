//! The operations of a transaction, and of a collection within one.

use blockdb::{Code, Error, LogBound, Result, Transaction};

use crate::operations::cursor::ResultCursor;
use crate::operations::{NativeObject, unknown_operation};
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

/// Operations on the transaction itself.
pub fn execute(
    tx: &Transaction,
    operation: &str,
    mut request: RequestDecoder<'_>,
) -> Result<NativeResponse> {
    Ok(match operation {
        "commit" => ResponseWriter::new().json(&tx.commit_now()?).into(),
        "id" => ResponseWriter::new().text(&tx.id()).into(),
        "rollback" => {
            tx.rollback();
            ().into()
        }
        // Both are used only by `blockdb/sync`, on the thread that runs the transaction's function.
        "enter" => {
            tx.enter();
            ().into()
        }
        "leave" => {
            tx.leave();
            ().into()
        }
        "next_attempt" => {
            let code = request.optional(RequestDecoder::text)?.and_then(Code::parse);
            match tx.next_attempt(code)? {
                Some(next) => NativeResponse::Resource(NativeObject::Transaction(next)),
                None => ().into(),
            }
        }
        "again" => NativeResponse::Resource(NativeObject::Transaction(tx.again()?)),
        _ => return Err(unknown_operation(operation)),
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
        "insert" => ResponseWriter::new().text(&collection.insert(request.item()?)?).into(),
        "put" => {
            let key = request.text()?;
            let document = request.document()?;
            let key = collection.put(key, document, request.optional(RequestDecoder::number)?)?;
            ResponseWriter::new().text(&key).into()
        }
        "get" => {
            let key = request.text()?;
            if request.flag()? {
                collection.get_for_update(key)?.into()
            } else {
                collection.get(key)?.into()
            }
        }
        // Commits, and returns the record that was written last under this key.
        "commit" => tx.commit_record(name, request.text()?)?.into(),
        "scan" => {
            let range = request.range()?;
            let limit = request.optional(RequestDecoder::number)?;
            if request.position()? != LogBound::Open {
                return Err(Error::invalid("a transaction cannot read an earlier point in time"));
            }
            let records = collection.scan_range(range, limit)?;
            NativeResponse::Resource(NativeObject::Records(ResultCursor::new(records)))
        }
        "find" => {
            let records = collection.find_as(request.query()?).iter()?;
            NativeResponse::Resource(NativeObject::Records(ResultCursor::new(records)))
        }
        "count" => match request.optional(RequestDecoder::object)? {
            Some(filter) => ResponseWriter::new().number(collection.find(filter)?.count()?).into(),
            None => ResponseWriter::new().number(collection.count()?).into(),
        },
        "aggregate" => {
            ResponseWriter::new().documents(&collection.aggregate(&request.aggregate()?)?).into()
        }
        _ => return Err(unknown_operation(operation)),
    })
}
