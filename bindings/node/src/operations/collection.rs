//! The operations of a collection.

use blockdb::api::calls::blocking;
use blockdb::api::results::InsertMany;
use blockdb::{
    Collection, Document, EraseOptions, ErasedRevisions, Event, FindVerifiedOptions, OnError,
    ProveFindOptions, ProveOptions, Record, Result, Tally,
};

use crate::answer::{Answer, Items};
use crate::operations::cursor::{Cursor, Feed, page_or_cursor};
use crate::operations::import::Import;
use crate::operations::{Resource, periods, unknown};
use crate::request::Request;

pub fn carry_out(events: &Collection, operation: &str, mut ask: Request<'_>) -> Result<Answer> {
    let records = |records| Answer::Resource(Resource::Records(Cursor::new(records)));
    Ok(match operation {
        "insert" => events.insert(ask.item()?)?.into(),
        "put" => {
            let key = ask.text()?;
            let document = ask.document()?;
            events.put(key, document, ask.optional(Request::number)?)?.into()
        }
        "insert_many" => {
            let batch = ask.optional(Request::number)?;
            let on_error = if ask.flag()? { OnError::Skip } else { OnError::Stop };
            let batch = batch.map_or(InsertMany::default().batch, |batch| batch as usize);
            let import = Import::begin(events.clone(), InsertMany { batch, on_error });
            Answer::Resource(Resource::Import(import))
        }
        "get" => {
            let key = ask.text()?;
            let revision = ask.optional(Request::number)?;
            let as_of = ask.place()?;
            let warnings = events.warnings_at(as_of)?;
            let answer = Answer::from(events.get_given(key, revision, as_of)?);
            if warnings.is_empty() { answer } else { answer.warning_of(&warnings.into()) }
        }
        "get_many" => {
            let keys = ask.texts()?;
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            events.get_many(&keys)?.into_iter().collect()
        }
        "history" => events.history(ask.text()?)?.into_iter().map(Some).collect(),
        // A comparison is many operations, so it cannot run again after a wait.
        "diff" => blocking(|| {
            let after = ask.place()?;
            let until = ask.place()?;
            let warnings = events.warnings_between(after, until)?;
            let changes = match ask.optional(Request::text)? {
                Some(key) => events.diff_key(key, after, until)?,
                None => events.diff(after, until)?,
            };
            let limit = ask.optional(Request::number)?.map_or(usize::MAX, |limit| limit as usize);
            let changes = changes.take(limit).map(|change| Document::from_serialize(&change?));
            changes
                .collect::<Result<Vec<_>>>()
                .map(|all| Answer::from(Items::new().documents(&all)).warning_of(&warnings.into()))
        })?,
        "diff_revisions" => {
            let key = ask.text()?;
            let from = ask.optional(Request::number)?;
            let to = ask.optional(Request::number)?;
            let change = blocking(|| events.diff_revisions(key, from, to))?;
            Items::new().documents(&[Document::from_serialize(&change)?]).into()
        }
        "scan" => {
            let mut scan = events.scan_range(ask.range()?);
            if let Some(limit) = ask.optional(Request::number)? {
                scan = scan.limit(limit);
            }
            let as_of = ask.place()?;
            let warnings = events.warnings_at(as_of)?;
            Answer::Resource(Resource::Records(super::cursor::Cursor::warning_of(
                scan.as_of(as_of).iter()?,
                warnings.into(),
            )))
        }
        "find" => {
            let tally = Tally::default();
            let found = events.find_as(ask.query()?).tallying(&tally).iter()?;
            page_or_cursor(found, tally)
        }
        "page" => {
            let tally = Tally::default();
            let query = ask.query()?.tallying(&tally);
            let limit = ask.number()?;
            let cursor = ask.optional(Request::text)?;
            let page = events.find_as(query).page(limit, cursor)?;
            let mut items = Items::new().optional(page.next_cursor.as_deref());
            page.records.iter().for_each(|record| items.record(Some(record)));
            Answer::from(items).warning_of(&tally)
        }
        "explain" => Items::new().info(&events.find_as(ask.query()?).explain()?).into(),
        "count" => {
            let filter = ask.optional(Request::object)?.unwrap_or_default();
            let find = events.find(filter)?.as_of(ask.place()?).all_revisions(ask.flag()?);
            let tally = Tally::default();
            Answer::from(Items::new().number(find.tallying(&tally).count()?)).warning_of(&tally)
        }
        "aggregate" => {
            let tally = Tally::default();
            let groups = events.aggregate_tallying(&ask.aggregate()?, &tally)?;
            Answer::from(Items::new().documents(&groups)).warning_of(&tally)
        }
        "changes" => {
            let found = events.changes(ask.place()?, ask.place()?)?;
            let limit = ask.optional(Request::number)?.map_or(usize::MAX, |limit| limit as usize);
            let event = |record: Record| Event { cursor: record.cursor(), record };
            let changes = found.take(limit).map(move |record| record.map(event));
            Answer::Resource(Resource::Events(Cursor::new(Box::new(changes))))
        }
        "watch" => {
            let after = ask.place()?;
            let watch = match ask.optional(Request::object)? {
                Some(filter) => events.watch_matching(after, filter)?,
                None => events.watch(after)?,
            };
            Answer::Resource(Resource::Feed(Feed::new(watch)))
        }
        "prove" => {
            let key = ask.text()?;
            let options = ProveOptions {
                revision: ask.optional(Request::number)?,
                since: ask.optional(Request::text)?.map(str::to_owned),
                block: ask.flag()?,
                cose: ask.flag()?,
            };
            Items::new().bytes(&events.prove_with(key, &options)?).into()
        }
        "consistency" => {
            let proof = events.consistency(ask.number()?, ask.number()?)?;
            let items = Items::new().number(proof.held_size);
            proof.path.iter().fold(items, |items, hash| items.bytes(hash)).into()
        }
        "ask_witnesses" => {
            let witnesses = ask.texts()?;
            let policy = ask.optional(Request::text)?;
            let policy = policy.unwrap_or("all");
            Items::new()
                .info(&blockdb_audit::cosigning::ask_now(events, &witnesses, policy)?)
                .into()
        }
        "verify_against" => Items::new().info(&events.verify_against(ask.text()?)?).into(),
        "get_verified" => events.get_verified(ask.text()?)?.into(),
        "take_proof_warnings" => Items::new().info(&events.take_proof_warnings()).into(),
        "scan_verified" => {
            let after = ask.optional(Request::number)?;
            let until = ask.optional(Request::number)?;
            records(events.scan_verified(after, until)?)
        }
        "prove_find" => {
            let filter = ask.document()?;
            let options = ProveFindOptions {
                history: ask.flag()?,
                totals: ask.flag()?,
                sum: ask.optional(Request::text)?.map(str::to_owned),
                as_of_seq: ask.optional(Request::number)?,
                since: ask.optional(Request::text)?.map(str::to_owned),
                last: ask.flag()?,
            };
            Items::new().bytes(&events.prove_find(filter, &options)?).into()
        }
        "find_verified" => {
            let filter = ask.document()?;
            let history = ask.flag()?;
            let as_of_seq = ask.optional(Request::number)?;
            records(events.find_verified(filter, FindVerifiedOptions { history, as_of_seq })?)
        }
        "count_verified" => {
            let filter = ask.document()?;
            let sum = ask.optional(Request::text)?;
            Items::new().info(&events.count_verified(filter, sum)?).into()
        }
        "erase" => {
            let keys = ask.texts()?;
            let reason = ask.text()?.to_owned();
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            let revisions = ErasedRevisions::of(ask.optional(Request::number)?, ask.flag()?);
            let options = EraseOptions { revisions, reason, in_background: ask.flag()? };
            Items::new().info(&events.erase(&keys, &options)?).into()
        }
        "prove_period" => periods::prove(events, ask)?,
        "export_tlog" => {
            Items::new().info(&events.export_tlog(ask.output_path()?, &|_, _| {})?).into()
        }
        _ => return Err(unknown(operation)),
    })
}
