//! Refuses the fields and metadata that a call cannot obey. Protobuf allows any combination of fields, and ignoring
//! one would answer a different request. `tests/clients/test_inputs.py` tries every field of the protocol.

use std::any::Any;

use axum::http::HeaderMap;
use blockdb::api::remote::wire;
use blockdb::{Error, LogBound, Result};
use blockdb_proto::v1;

use crate::grpc::responses::ENCODING_HEADER;

const REQUEST_ID_IN_TRANSACTION_MESSAGE: &str = "`request` cannot be used in a transaction; if a write gets no response, roll the transaction back and run it again";
const AS_OF_IN_TRANSACTION_MESSAGE: &str = "`as_of` cannot be used in a transaction";

/// Checks the metadata of a call. `method` is the name of its function.
pub fn check_metadata(method: &str, metadata: &HeaderMap) -> Result<()> {
    let is_write = || {
        method.starts_with("insert") || matches!(method, "put" | "transact" | "transact_in_parts")
    };
    for (name, value) in metadata {
        let advice = match name.as_str() {
            ENCODING_HEADER if value != "json" && value != "cbor" => {
                "its value must be json or cbor"
            }
            "idempotency-key" if is_write() => {
                "use the field `request`, or `skip_identical` in an import"
            }
            "if-match" | "if-none-match" => "use the field `expect` of a put",
            "last-event-id" => "use the field `cursor` of a feed",
            _ => continue,
        };
        return Err(Error::invalid(format!("unsupported metadata {name}: {value:?}; {advice}")));
    }
    Ok(())
}

/// Checks the fields of a request. The compiler resolves the types, so a call only pays for its own rules.
pub fn check_fields<T: Any>(method: &str, request: &T) -> Result<()> {
    let request: &dyn Any = request;
    macro_rules! rules {
        ($($type:ident: $it:ident => $check:block)*) => {$(
            if let Some($it) = request.downcast_ref::<v1::$type>() $check
        )*};
    }
    rules! {
        InsertRequest: it => {
            refuse_if(it.transaction.is_some() && it.request.is_some(), REQUEST_ID_IN_TRANSACTION_MESSAGE)?;
        }
        PutRequest: it => {
            refuse_if(it.transaction.is_some() && it.request.is_some(), REQUEST_ID_IN_TRANSACTION_MESSAGE)?;
        }
        GetRequest: it => {
            let is_in_transaction = it.transaction.is_some();
            refuse_if(is_in_transaction && it.as_of.is_some(), AS_OF_IN_TRANSACTION_MESSAGE)?;
            refuse_if(is_in_transaction && it.revision.is_some(), "`revision` cannot be used in a transaction")?;
            refuse_if(!is_in_transaction && it.for_update, "`for_update` needs a `transaction` that holds the lock")?;
            check_position(it.as_of.as_ref())?;
        }
        ScanRequest: it => {
            refuse_if(it.transaction.is_some() && it.as_of.is_some(), AS_OF_IN_TRANSACTION_MESSAGE)?;
            check_position(it.as_of.as_ref())?;
        }
        FindRequest: it => {
            let is_refused = it.transaction.is_some() && method != "find";
            refuse_if(is_refused, "a `transaction` has no pages and plans; use Find with `limit`")?;
            check_position(it.as_of.as_ref())?;
        }
        FindPageRequest: it => {
            it.query.iter().try_for_each(|query| check_fields(method, query))?;
        }
        CountRequest: it => {
            check_position(it.as_of.as_ref())?;
        }
        ChangesRequest: it => {
            check_position(it.after.as_ref())?;
            check_position(it.until.as_ref())?;
        }
        FeedRequest: it => {
            refuse_if(it.after.is_some() && it.cursor.is_some(), "`after` and `cursor` are both set; use one")?;
            check_position(it.after.as_ref())?;
            check_position(it.until.as_ref())?;
        }
    }
    Ok(())
}

fn refuse_if(is_refused: bool, detail: &str) -> Result<()> {
    if is_refused { Err(Error::invalid(detail)) } else { Ok(()) }
}

/// Refuses a position whose two forms differ, because only `record` is read.
fn check_position(position: Option<&v1::Place>) -> Result<()> {
    let Some(v1::Place { place: Some(plain_position), record: Some(record) }) = position else {
        return Ok(());
    };
    let record_position =
        wire::encode_log_bound(LogBound::parse(record)?).and_then(|position| position.place);
    refuse_if(
        record_position != Some(*plain_position),
        "`record` names another position than `seq` or `time_us`; use one",
    )
}
