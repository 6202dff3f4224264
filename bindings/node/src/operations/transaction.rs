//! The operations of a transaction, and of a collection within one.

use blockdb::{Code, Error, LogBound, Result, Transaction};

use crate::answer::{Answer, Items};
use crate::operations::cursor::Cursor;
use crate::operations::{Resource, unknown};
use crate::request::Request;

/// Operations on the transaction itself.
pub fn carry_out(tx: &Transaction, operation: &str, mut ask: Request<'_>) -> Result<Answer> {
    Ok(match operation {
        "commit" => Items::new().info(&tx.commit_now()?).into(),
        "id" => Items::new().text(&tx.id()).into(),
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
            let code = ask.optional(Request::text)?.and_then(Code::parse);
            match tx.next_attempt(code)? {
                Some(next) => Answer::Resource(Resource::Transaction(next)),
                None => ().into(),
            }
        }
        "again" => Answer::Resource(Resource::Transaction(tx.again()?)),
        _ => return Err(unknown(operation)),
    })
}

/// Operations on a collection within the transaction.
pub fn within(
    tx: &Transaction,
    name: &str,
    operation: &str,
    mut ask: Request<'_>,
) -> Result<Answer> {
    let events = tx.collection(name);
    Ok(match operation {
        "insert" => Items::new().text(&events.insert(ask.item()?)?).into(),
        "put" => {
            let key = ask.text()?;
            let document = ask.document()?;
            let key = events.put(key, document, ask.optional(Request::number)?)?;
            Items::new().text(&key).into()
        }
        "get" => {
            let key = ask.text()?;
            if ask.flag()? { events.get_for_update(key)?.into() } else { events.get(key)?.into() }
        }
        // Commits, and returns the record that was written last under this key.
        "commit" => tx.commit_record(name, ask.text()?)?.into(),
        "scan" => {
            let range = ask.range()?;
            let limit = ask.optional(Request::number)?;
            if ask.place()? != LogBound::Open {
                return Err(Error::invalid("a transaction cannot read an earlier point in time"));
            }
            let found = events.scan_range(range, limit)?;
            Answer::Resource(Resource::Records(Cursor::new(found)))
        }
        "find" => {
            let found = events.find_as(ask.query()?).iter()?;
            Answer::Resource(Resource::Records(Cursor::new(found)))
        }
        "count" => match ask.optional(Request::object)? {
            Some(filter) => Items::new().number(events.find(filter)?.count()?).into(),
            None => Items::new().number(events.count()?).into(),
        },
        "aggregate" => Items::new().documents(&events.aggregate(&ask.aggregate()?)?).into(),
        _ => return Err(unknown(operation)),
    })
}
