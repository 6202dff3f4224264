//! The operations of a database.

use std::path::{Path, PathBuf};

use blockdb::api::calls::stop_flag;
use blockdb::hosting::system::Host;
use blockdb::proof::VerifierKeys;
use blockdb::{Db, OperationList, OperationResult, OperationResults, Result, Trust, VerifyOptions};
use blockdb_storage::{PublishedOptions, verify_published};
use blockdb_transfer::Caller;
use blockdb_transfer::named::Call;

use crate::answer::{Answer, Items};
use crate::operations::cursor::{Cursor, Feed};
use crate::operations::{Resource, unknown};
use crate::request::Request;

pub fn carry_out(db: &Db, operation: &str, mut ask: Request<'_>) -> Result<Answer> {
    Ok(match operation {
        "perform" => Items::new().text(&db.perform_named(ask.text()?, &ask.named()?)?).into(),
        "collections" => Items::new().info(&db.collections(ask.text()?)?).into(),
        "run" => {
            let options = ask.transaction()?;
            results(db.run(&operations(ask)?, options)?)
        }
        "begin" => Answer::Resource(Resource::Transaction(db.begin(ask.transaction()?)?)),
        "changes" => {
            let prefix = ask.text()?;
            let cursor = ask.optional(Request::text)?;
            Answer::Resource(Resource::Events(Cursor::new(db.changes(prefix, cursor)?)))
        }
        "watch" => {
            let prefix = ask.text()?;
            let cursor = ask.optional(Request::text)?;
            Answer::Resource(Resource::Feed(Feed::new(db.watch(prefix, cursor)?)))
        }
        "verify" => {
            let options = VerifyOptions {
                collection: ask.optional(Request::text)?.map(str::to_owned),
                against: ask.optional(Request::text)?.map(str::to_owned),
                expect: ask.optional(Request::bytes)?.map(<[u8]>::to_vec),
                from_block: ask.optional(Request::number)?,
                verifier_keys: ask.optional(Request::text)?.map(verifier_keys).transpose()?,
                stop: Some(stop_flag()),
                ..Default::default()
            };
            Items::new().info(&db.verify(&options, &|_, _| {})?).into()
        }
        "verify_published" => {
            let address = ask.text()?;
            let options = PublishedOptions {
                collection: ask.optional(Request::text)?.map(str::to_owned),
                verifier_key: ask.optional(Request::text)?.map(str::to_owned),
                endpoint: ask.optional(Request::text)?.map(str::to_owned),
                evidence: ask.optional(Request::output_path)?.map(Into::into),
            };
            Items::new().info(&verify_published(db, address, &options)?).into()
        }
        "import_files" => {
            Items::new().text(&transfer(&mut ask)?.import_files(db, &paths(ask)?)?).into()
        }
        "preview_import" => {
            Items::new().text(&transfer(&mut ask)?.preview_import(db, &paths(ask)?)?).into()
        }
        "export_file" => {
            Items::new().text(&transfer(&mut ask)?.export_file(db, Path::new(ask.text()?))?).into()
        }
        "recovery" => Items::new().info(&db.recovery()).into(),
        "backup" => {
            let report = db.backup(ask.output_path()?)?;
            Items::new().info(&report).optional(report.warning().as_deref()).into()
        }
        "close" => db.close()?.into(),
        _ => return Err(unknown(operation)),
    })
}

/// Reads the collection and the options of an import or an export.
fn transfer(ask: &mut Request<'_>) -> Result<Call> {
    let collection = ask.text()?.to_owned();
    let options = ask.object()?;
    Ok(Call { caller: Caller::Node, collection, options, observer: stop_flag() })
}

fn paths(mut ask: Request<'_>) -> Result<Vec<PathBuf>> {
    Ok(ask.texts()?.into_iter().map(PathBuf::from).collect())
}

/// Reads operations to the end of the request. Each consists of its name, the collection, and its arguments.
fn operations(mut ask: Request<'_>) -> Result<OperationList> {
    let mut list = OperationList::default();
    while ask.has_more() {
        let operation = ask.text()?;
        let name = ask.text()?;
        match operation {
            "insert" => list.insert(name, ask.item()?),
            "put" => {
                list.put(name, ask.text()?, ask.document()?, ask.optional(Request::number)?);
            }
            "get" => list.get(name, ask.text()?),
            _ => return Err(unknown(operation)),
        }
    }
    Ok(list)
}

fn results(done: OperationResults) -> Answer {
    let items = Items::new().text(&done.transaction).optional(done.timestamp.as_deref());
    let one = |items: Items, result: OperationResult| match result {
        OperationResult::Written(written) => items.flag(true).info(&written),
        OperationResult::Read(record) => {
            let mut items = items.flag(false);
            items.record(record.as_ref());
            items
        }
    };
    done.results.into_iter().fold(items, one).into()
}

/// Reads one key, or a file of keys.
fn verifier_keys(text: &str) -> Result<VerifierKeys> {
    Ok(Trust::from_config(&Host::real().vfs, Some(text), None)?.keys().clone())
}
