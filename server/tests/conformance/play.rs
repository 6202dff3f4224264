//! Executes the commands of scenarios. Each operation has one match arm, which takes its arguments by name.

use std::collections::HashMap;
use std::path::Path;

use blockdb::hosting::text::hex;
use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{
    AnswerOptions, ArchiveOptions, Collection, CollectionOptions, Db, Document, EraseOptions,
    ErasedRevisions, Event, Find, FindVerifiedOptions, IndexOptions, InsertMany, LogBound, Object,
    OnError, OperationList, OperationResult, Options, ProveFindOptions, ProveOptions, Record,
    Result, Timestamp, Transaction, Value, VerifyOptions, Watch,
};
use blockdb_audit::cosigning::ask_now;
use blockdb_test_support::wait;

use crate::answer::{self, Answer};
use crate::arguments::Arguments;
use crate::scenario::Command;

/// The content of a variable.
enum Thing {
    Value(Value),
    Transaction(Transaction),
    Feed(Watch),
}

/// Runs the commands of one scenario on a database, and keeps the scenario's variables.
pub struct Play<'a> {
    db: &'a Db,
    verifier_key: String,
    folder: &'a Path,
    variables: HashMap<String, Thing>,
}

impl<'a> Play<'a> {
    /// Starts without variables. `$DIR` in arguments stands for `folder`.
    pub fn new(db: &'a Db, folder: &'a Path) -> Play<'a> {
        let verifier_key = db.verifier_key().unwrap();
        Play { db, verifier_key, folder, variables: HashMap::new() }
    }

    /// Executes a command and returns its output lines.
    pub fn answer(&mut self, command: &Command) -> Vec<String> {
        let mut arguments = Arguments::new(self.filled(&command.arguments));
        let answer = self.call(command, &mut arguments);
        arguments.finish(&command.text);
        match (answer, &command.variable) {
            (Err(error), _) => answer::refused(&error, &command.fields),
            (Ok(Answer::One(value)), Some(name)) => {
                self.variables.insert(name.clone(), Thing::Value(value));
                Vec::new()
            }
            (Ok(_), Some(_)) => Vec::new(),
            (Ok(answer), None) => answer.lines(&command.fields),
        }
    }

    /// Replaces the names of variables in arguments with their values.
    fn filled(&self, arguments: &Object) -> Object {
        let fill = |argument: &str, value: &Value| {
            let Some(name) = value.as_str().and_then(|text| text.strip_prefix('$')) else {
                return value.clone();
            };
            if let Some(path) = name.strip_prefix("DIR/") {
                return self.folder.join(path).display().to_string().into();
            }
            // A record in the place of a document means its document.
            let whole = if argument == "document" { "document" } else { "" };
            let (name, field) = name.split_once('.').unwrap_or((name, whole));
            match self.variables.get(name) {
                Some(Thing::Value(value)) if field.is_empty() => value.clone(),
                Some(Thing::Value(Value::Object(value))) => value.get(field).unwrap().clone(),
                _ => panic!("there is no value ${name}"),
            }
        };
        arguments.iter().map(|(name, value)| (name.to_owned(), fill(name, value))).collect()
    }

    fn call(&mut self, command: &Command, arguments: &mut Arguments) -> Result<Answer> {
        let operation = &*command.operation;
        match &*command.target {
            "db" => self.of_database(command, arguments),
            "blockdb" => self.of_module(operation, arguments),
            target => match (self.variables.get_mut(target), target.split_once('.')) {
                (Some(Thing::Feed(feed)), _) => {
                    assert_eq!(operation, "next");
                    let event = feed.next_within(wait::TIMEOUT)?;
                    Ok(event.map_or(Value::Null, answer::event).into())
                }
                (Some(Thing::Transaction(transaction)), _) => match operation {
                    "commit" => Answer::of(&transaction.commit_now()?),
                    "rollback" => {
                        transaction.rollback();
                        Ok(Answer::Nothing)
                    }
                    other => panic!("transactions have no {other}"),
                },
                (_, Some((transaction, name))) => match self.variables.get(transaction) {
                    Some(Thing::Transaction(transaction)) => {
                        within(transaction, name, operation, arguments)
                    }
                    _ => panic!("{transaction} is not a transaction"),
                },
                _ => self.of_collection(&self.db.collection(target), command, arguments),
            },
        }
    }

    fn keep(&mut self, command: &Command, thing: Thing) -> Answer {
        let name = command.variable.clone().expect("this goes into a variable");
        self.variables.insert(name, thing);
        Answer::Nothing
    }

    fn of_module(&self, operation: &str, a: &mut Arguments) -> Result<Answer> {
        match operation {
            "check" => {
                let key = a.text("verifier_key").unwrap_or_else(|| self.verifier_key.clone());
                let receipt = a.bytes("receipt");
                let since = a.text("since");
                let keys = VerifierKeys::parse(&key)?;
                let checked = match since {
                    None => blockdb::check(&receipt, &keys)?,
                    Some(since) => blockdb::check_with(
                        &receipt,
                        &keys,
                        CheckOptions { since: Some(&since), ..Default::default() },
                    )?,
                };
                Ok(answer::checked(checked).into())
            }
            "check_answer" => {
                let key = a.text("verifier_key").unwrap_or_else(|| self.verifier_key.clone());
                check_answer(&VerifierKeys::parse(&key)?, a)
            }
            "unpack" => {
                let parts = blockdb::unpack(&a.bytes("receipt"))?;
                Ok(Answer::Many(parts.into_iter().map(|(name, _)| name.into()).collect()))
            }
            "restore" => {
                let (from, to) = (a.needed("from"), a.needed("to"));
                let time = a.text("at").as_deref().map(Timestamp::parse).transpose()?;
                let options = Options::new().apply_erasures(a.text("erasures").as_deref());
                let report = options.restore_given(from, to, &[], time)?;
                Ok(Answer::One((report.collections.len() as i64).into()))
            }
            other => panic!("the module has no {other}"),
        }
    }

    fn of_database(&mut self, command: &Command, a: &mut Arguments) -> Result<Answer> {
        let db = self.db;
        match &*command.operation {
            "create_collection" => {
                let name = a.needed("name");
                let mut options = CollectionOptions::new()
                    .if_not_exists(a.flag("if_not_exists").unwrap_or_default());
                if let Some(schema) = a.object("schema") {
                    options = options.schema(schema);
                }
                let indexes = if a.given("indexes") { a.list("indexes") } else { Vec::new() };
                for index in indexes {
                    options = options
                        .with_index(blockdb::Document::from_serialize(&index)?.deserialize()?);
                }
                for (setting, value) in a.rest() {
                    options = options.set(&setting, value);
                }
                db.create_collection(&name, options)?;
                Ok(Answer::Nothing)
            }
            "collections" => Answer::each(db.collections(&a.text("prefix").unwrap_or_default())?),
            "drop_collection" => {
                let purge = a.flag("purge").unwrap_or_default();
                let last = db.drop_collection(&a.needed("name"), purge)?;
                Answer::of(&serde_json::json!({
                    "dropped_at": Timestamp::from_micros(last.dropped_us).to_string(),
                    "size": last.size,
                    "root": hex(&last.root),
                    "erased": last.erased,
                }))
            }
            "erase_subject" => {
                let subject = a.needed("subject");
                let reason = a.needed("reason");
                Answer::of(&db.erase_subject_with(&subject, &reason, &a.subject_options())?)
            }
            "export_subject" => {
                Answer::of(&db.export_subject(&a.needed("subject"), &a.subject_options())?)
            }
            "run" => {
                let operations = serde_json::to_string(&a.list("operations")).unwrap();
                let list = OperationList::from_json(&operations)?;
                let done = db.run(&list, a.transaction())?;
                let told = |result| match result {
                    OperationResult::Written(written) => answer::value(&written),
                    OperationResult::Read(read) => Ok(read.map_or(Value::Null, answer::record)),
                };
                Ok(Answer::Many(done.results.into_iter().map(told).collect::<Result<_>>()?))
            }
            "begin" => {
                let transaction = db.begin(a.transaction())?;
                Ok(self.keep(command, Thing::Transaction(transaction)))
            }
            "changes" => {
                let prefix = a.text("prefix").unwrap_or_default();
                let cursor = a.text("after").or(a.text("cursor"));
                let events = db.changes(&prefix, cursor.as_deref())?;
                feed_items(command, events)
            }
            "watch" => {
                let prefix = a.text("prefix").unwrap_or_default();
                let cursor = a.text("after").or(a.text("cursor"));
                let feed = db.watch(&prefix, cursor.as_deref())?;
                Ok(self.keep(command, Thing::Feed(feed)))
            }
            "verify" => verify(db, a.text("collection"), a),
            "stats" => Answer::of(&db.stats()?),
            "backup" => Answer::of(&db.backup(a.needed("dir"))?),
            "expire" => Answer::of(&db.expire(a.flag("confirm").unwrap_or_default())?),
            "archive" => Answer::of(&db.archive(&ArchiveOptions {
                take_over: a.flag("take_over").unwrap_or_default(),
                folder: a.text("folder"),
                clean: a.flag("clean").unwrap_or_default(),
                confirm: a.flag("confirm").unwrap_or_default(),
            })?),
            "encryption" => Answer::of(&db.encryption()?),
            "encrypt" => Answer::of(&db.encrypt()?),
            "rotate_master_key" => Answer::of(&db.rotate_master_key()?),
            "erasures" => Ok(Answer::One(db.erasures()?.into())),
            "verifier_key" => Ok(Answer::One(db.verifier_key()?.into())),
            "close" => db.close().map(|()| Answer::Nothing),
            other => panic!("databases have no {other}"),
        }
    }

    fn of_collection(
        &mut self,
        on: &Collection,
        command: &Command,
        a: &mut Arguments,
    ) -> Result<Answer> {
        let optional = |record: Option<_>| record.map_or(Value::Null, answer::record);
        Ok(match &*command.operation {
            "insert" => answer::record(on.insert(a.item())?).into(),
            "put" => {
                let key = a.needed("key");
                let expect = a.number("expect");
                answer::record(on.put(&key, a.document(), expect)?).into()
            }
            "update" => answer::record(update(on, a)?).into(),
            "get_or_insert" => {
                answer::record(on.get_or_insert(&a.needed("key"), a.document())?).into()
            }
            "insert_many" => {
                let items = a.list("items").into_iter().map(|item| match item {
                    Value::Object(item) => Arguments::new(item).item(),
                    other => panic!("{other:?} is not an item"),
                });
                let on_error = match a.text("on_error").as_deref() {
                    Some("skip") => OnError::Skip,
                    _ => OnError::Stop,
                };
                let batch = a.number("batch").unwrap_or(1000) as usize;
                let options = InsertMany { on_error, batch };
                Answer::of(&on.insert_many_with(items, options, &mut |_, _| {})?)?
            }
            "get" => {
                let key = a.needed("key");
                let revision = a.number("revision");
                optional(on.get_given(&key, revision, a.moment())?).into()
            }
            "get_many" => {
                let keys = a.texts("keys");
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                Answer::Many(on.get_many(&keys)?.into_iter().map(optional).collect())
            }
            "history" => Answer::records(on.history(&a.needed("key"))?.into_iter().map(Ok))?,
            "scan" => {
                let scan = on.scan_range(a.range()).as_of(a.moment());
                let scan =
                    a.number("limit").into_iter().fold(scan, |scan, limit| scan.limit(limit));
                Answer::records(scan.into_iter())?
            }
            "find" => Answer::records(find(on, a)?.into_iter())?,
            "find_one" => optional(on.find_one(a.object("filter").unwrap_or_default())?).into(),
            "page" => {
                let limit = a.number("limit").unwrap_or(100);
                let cursor = a.text("cursor");
                let page = find(on, a)?.page(limit, cursor.as_deref())?;
                let mut shown = Object::new();
                let records = page.records.into_iter().map(answer::record);
                shown.insert("records", records.collect::<Vec<_>>());
                shown.insert("next_cursor", page.next_cursor);
                Answer::One(shown.into())
            }
            "explain" => Answer::of(&find(on, a)?.explain()?)?,
            "count" => match (a.object("filter"), a.moment(), a.flag("all_revisions")) {
                (None, LogBound::Open, None) => Answer::One((on.count()? as i64).into()),
                (filter, moment, all_revisions) => {
                    let find = on.find(filter.unwrap_or_default())?.as_of(moment);
                    let find = find.all_revisions(all_revisions.unwrap_or_default());
                    Answer::One((find.count()? as i64).into())
                }
            },
            "aggregate" => groups(on.aggregate(&a.groups())?),
            "changes" => {
                let records = on.changes(a.place("after"), a.place("until"))?;
                let event = |record: blockdb::Record| Event { cursor: record.cursor(), record };
                feed_items(command, records.map(|record| record.map(event)))?
            }
            "watch" => {
                let feed = match (a.place("after"), a.object("filter")) {
                    (after, None) => on.watch(after)?,
                    (after, Some(filter)) => on.watch_matching(after, filter)?,
                };
                self.keep(command, Thing::Feed(feed))
            }
            "seal" => Answer::of(&on.seal()?)?,
            "block" => Answer::of(&on.block(a.number("id").unwrap())?)?,
            "checkpoint" => Answer::One(on.checkpoint()?.into()),
            "prove" => {
                let options = ProveOptions {
                    revision: a.number("revision"),
                    since: a.text("since"),
                    block: a.flag("block").unwrap_or_default(),
                    cose: a.flag("cose").unwrap_or_default(),
                };
                let receipt = on.prove_with(&a.needed("key"), &options)?;
                Answer::One(Value::Binary(receipt))
            }
            "consistency" => {
                let proof =
                    on.consistency(a.number("from_size").unwrap(), a.number("to_size").unwrap())?;
                Answer::Many(proof.path.iter().map(|hash| hex(hash).into()).collect())
            }
            "ask_witnesses" => {
                let policy = a.text("policy").unwrap_or_else(|| "all".to_owned());
                Answer::of(&ask_now(on, &a.texts("witnesses"), &policy)?)?
            }
            "get_verified" => answer::record(on.get_verified(&a.needed("key"))?).into(),
            "verify_against" => Answer::of(&on.verify_against(&a.needed("note"))?)?,
            "scan_verified" => {
                Answer::records(on.scan_verified(a.number("after"), a.number("until"))?)?
            }
            "make_provable" => {
                Answer::of(&on.make_provable(&a.needed("index"), a.text("sum").as_deref())?)?
            }
            "prove_find" => {
                let options = ProveFindOptions {
                    history: a.flag("history").unwrap_or_default(),
                    totals: a.flag("totals").unwrap_or_default(),
                    sum: a.text("sum"),
                    as_of_seq: a.number("as_of_seq"),
                    since: a.text("since"),
                    last: a.flag("last").unwrap_or_default(),
                };
                Answer::One(Value::Binary(on.prove_find(a.object("filter").unwrap(), &options)?))
            }
            "find_verified" => {
                let history = a.flag("history").unwrap_or_default();
                let options = FindVerifiedOptions { history, as_of_seq: a.number("as_of_seq") };
                Answer::records(on.find_verified(a.object("filter").unwrap(), options)?)?
            }
            "count_verified" => {
                let filter = a.object("filter").unwrap();
                let sum = a.text("sum");
                Answer::of(&on.count_verified(filter, sum.as_deref())?)?
            }
            "describe" => Answer::of(&on.describe()?)?,
            "stats" => Answer::of(&on.stats()?)?,
            "configure" => {
                let changes: Vec<(String, Value)> = a.rest().collect();
                Answer::of(&on.configure(&changes)?)?
            }
            "set_schema" => {
                let schema = Document::from_value(&a.object("schema").unwrap())?;
                Answer::One(i64::from(on.set_schema(&schema)?).into())
            }
            "create_index" => {
                let options = IndexOptions {
                    unique: a.flag("unique").unwrap_or_default(),
                    sparse: a.flag("sparse").unwrap_or_default(),
                    if_not_exists: a.flag("if_not_exists").unwrap_or_default(),
                    ..IndexOptions::default()
                };
                let fields = a.texts("fields");
                let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
                Answer::of(&on.create_index(&a.needed("name"), &fields, options)?)?
            }
            "drop_index" => on.drop_index(&a.needed("name")).map(|()| Answer::Nothing)?,
            "indexes" => Answer::each(on.indexes()?)?,
            "erase" => {
                let keys = a.texts("keys");
                let reason = a.needed("reason");
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                let all = a.flag("all_revisions").unwrap_or_default();
                let revisions = ErasedRevisions::of(a.number("revision"), all);
                let in_background = a.flag("background").unwrap_or_default();
                Answer::of(&on.erase(&keys, &EraseOptions { revisions, reason, in_background })?)?
            }
            "hold" => {
                let name = a.needed("name");
                let keys = a.texts("keys");
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                let filter = a.object("filter").as_ref().map(Document::from_value).transpose()?;
                on.hold(&name, &keys, filter.as_ref()).map(|()| Answer::Nothing)?
            }
            "release" if a.flag("confirm") == Some(true) => {
                on.release_confirmed(&a.needed("name")).map(|()| Answer::Nothing)?
            }
            "release" => on.release(&a.needed("name")).map(|()| Answer::Nothing)?,
            "holds" => Answer::each(on.holds()?)?,
            "due" => Answer::of(&on.due(a.number("days").unwrap_or_default())?)?,
            "export_tlog" => Answer::of(&on.export_tlog(a.needed("dir"), &|_, _| {})?)?,
            "verify" => verify(self.db, Some(on.name().to_owned()), a)?,
            other => panic!("collections have no {other}"),
        })
    }
}

/// Changes a record: the function sets the fields in `set`.
fn update(on: &Collection, a: &mut Arguments) -> Result<Record> {
    let key = a.needed("key");
    let set = a.object("set").expect("needs the fields to set");
    let change = |document: Document| {
        let mut fields = document.try_to_object()?;
        for (name, value) in set.iter() {
            fields.insert(name, value.clone());
        }
        Document::from_value(&fields)
    };
    match a.object("default") {
        None => on.update(&key, change),
        Some(default) => on.update_or(&key, Document::from_value(&default)?, change),
    }
}

fn check_answer(keys: &VerifierKeys, a: &mut Arguments) -> Result<Answer> {
    let filter = a.object("filter").as_ref().map(Document::from_value).transpose()?;
    let key = a.text("key");
    let since = a.text("since");
    let sum = a.text("sum");
    let options = AnswerOptions {
        log: CheckOptions { key: key.as_deref(), since: since.as_deref(), ..Default::default() },
        filter: filter.as_ref(),
        as_of_seq: a.number("as_of_seq"),
        sum: sum.as_deref(),
        ..AnswerOptions::default()
    }
    .with_form(a.flag("history") == Some(true), a.flag("totals") == Some(true))?;
    answer::checked_answer(blockdb::check_answer(&a.bytes("answer"), keys, options)?)
        .map(Answer::One)
}

fn verify(db: &Db, collection: Option<String>, a: &mut Arguments) -> Result<Answer> {
    let options = VerifyOptions {
        collection,
        against: a.text("against"),
        expect: a.given("expect").then(|| a.bytes("expect")),
        from_block: a.number("from_block"),
        ..VerifyOptions::default()
    };
    Answer::of(&db.verify(&options, &|_, _| {})?)
}

/// The records of a feed. A variable gets its last event instead.
fn feed_items(command: &Command, events: impl Iterator<Item = Result<Event>>) -> Result<Answer> {
    if command.variable.is_some() {
        return Ok(events.last().transpose()?.map_or(Value::Null, answer::event).into());
    }
    Answer::records(events.map(|event| event.map(|event| event.record)))
}

fn find(on: &Collection, a: &mut Arguments) -> Result<Find> {
    let mut find = on.find(a.object("filter").unwrap_or_default())?.as_of(a.moment());
    find = find.all_revisions(a.flag("all_revisions").unwrap_or_default());
    if a.given("sort") {
        find = find.sort_by(&a.texts("sort"))?;
    }
    if a.given("fields") {
        find = find.fields(&a.texts("fields"))?;
    }
    find = find.skip(a.number("skip").unwrap_or_default());
    Ok(a.number("limit").into_iter().fold(find, |find, limit| find.limit(limit)))
}

/// Executes an operation on a collection of a transaction.
fn within(
    transaction: &Transaction,
    name: &str,
    operation: &str,
    a: &mut Arguments,
) -> Result<Answer> {
    let on = transaction.collection(name);
    Ok(match operation {
        "insert" => Answer::One(on.insert(a.item())?.into()),
        "put" => {
            let key = a.needed("key");
            let expect = a.number("expect");
            Answer::One(on.put(&key, a.document(), expect)?.into())
        }
        "get" => {
            let key = a.needed("key");
            let locks = a.flag("for_update").unwrap_or_default();
            let found = if locks { on.get_for_update(&key)? } else { on.get(&key)? };
            found.map_or(Value::Null, answer::record).into()
        }
        "scan" => {
            let limit = a.number("limit");
            Answer::records(on.scan_range(a.range(), limit)?)?
        }
        "find" => {
            let mut find = on.find(a.object("filter").unwrap_or_default())?;
            if a.given("sort") {
                find = find.sort_by(&a.texts("sort"))?;
            }
            find = find.skip(a.number("skip").unwrap_or_default());
            let find = a.number("limit").into_iter().fold(find, |find, limit| find.limit(limit));
            Answer::records(find.iter()?)?
        }
        "count" => {
            let filter = a.object("filter").unwrap_or_default();
            Answer::One((on.find(filter)?.count()? as i64).into())
        }
        "aggregate" => groups(on.aggregate(&a.groups())?),
        other => panic!("collections of a transaction have no {other}"),
    })
}

/// Groups, one line each.
fn groups(groups: Vec<Document>) -> Answer {
    Answer::Many(groups.iter().map(|group| group.to_object().into()).collect())
}
