//! Executes the commands of scenarios. Each operation has one match arm, which takes its arguments by name.

use std::collections::HashMap;
use std::path::Path;

use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::unstable::text::hex;
use blockdb::{
    AnswerOptions, ArchiveOptions, Collection, CollectionOptions, Db, Document, EraseOptions,
    ErasedRevisions, Event, Find, FindVerifiedOptions, IndexOptions, InsertMany, LogBound, Object,
    OnError, OperationList, OperationResult, Options, ProveFindOptions, ProveOptions, Record,
    RequestId, Result, Timestamp, Transaction, Value, VerifyOptions, Watch,
};
use blockdb_audit::cosigning::ask_now;
use blockdb_test_support::wait;

use crate::answer::{self, CommandOutput};
use crate::arguments::Arguments;
use crate::models;
use crate::scenario::ScenarioCommand;

/// The content of a variable.
enum Variable {
    Value(Value),
    Transaction(Box<Transaction>),
    Feed(Box<Watch>),
}

/// Runs the commands of one scenario on a database, and keeps the scenario's variables.
pub struct ScenarioRunner<'a> {
    db: &'a Db,
    verifier_key: String,
    folder: &'a Path,
    variables: HashMap<String, Variable>,
    /// The request id of the last `begin`. In Rust, an error has no commit, and the caller looks it up.
    transaction_id: Option<RequestId>,
}

impl<'a> ScenarioRunner<'a> {
    /// Starts without variables. `$DIR` in arguments stands for `folder`.
    pub fn new(db: &'a Db, folder: &'a Path) -> ScenarioRunner<'a> {
        let verifier_key = db.verifier_key().unwrap();
        ScenarioRunner { db, verifier_key, folder, variables: HashMap::new(), transaction_id: None }
    }

    /// Executes a command and returns its output lines.
    pub fn execute(&mut self, command: &ScenarioCommand) -> Vec<String> {
        let mut arguments = Arguments::new(self.substitute_variables(&command.arguments));
        let output = self.dispatch(command, &mut arguments);
        arguments.assert_all_taken(&command.text);
        match (output, &command.variable) {
            (Err(error), _) => {
                let commit = self.transaction_id.and_then(|id| self.db.committed(&id).ok()?);
                answer::error_lines(&error, commit, &command.fields)
            }
            (Ok(CommandOutput::One(value)), Some(name)) => {
                self.variables.insert(name.clone(), Variable::Value(value));
                Vec::new()
            }
            (Ok(_), Some(_)) => Vec::new(),
            (Ok(output), None) => output.into_lines(&command.fields),
        }
    }

    /// Replaces the names of variables in arguments with their values.
    fn substitute_variables(&self, arguments: &Object) -> Object {
        let substitute = |argument: &str, value: &Value| {
            let Some(name) = value.as_str().and_then(|text| text.strip_prefix('$')) else {
                return value.clone();
            };
            if let Some(path) = name.strip_prefix("DIR/") {
                return self.folder.join(path).display().to_string().into();
            }
            // A record in the place of a document means its document.
            let default_field = if argument == "document" { "document" } else { "" };
            let (name, field) = name.split_once('.').unwrap_or((name, default_field));
            match self.variables.get(name) {
                Some(Variable::Value(value)) if field.is_empty() => value.clone(),
                Some(Variable::Value(Value::Object(value))) => value.get(field).unwrap().clone(),
                _ => panic!("there is no value ${name}"),
            }
        };
        arguments.iter().map(|(name, value)| (name.to_owned(), substitute(name, value))).collect()
    }

    fn dispatch(
        &mut self,
        command: &ScenarioCommand,
        arguments: &mut Arguments,
    ) -> Result<CommandOutput> {
        let operation = &*command.operation;
        match &*command.target {
            "db" => self.call_database_method(command, arguments),
            "blockdb" => self.call_module_function(operation, arguments),
            target => match (self.variables.get_mut(target), target.split_once('.')) {
                (Some(Variable::Feed(feed)), _) => {
                    assert_eq!(operation, "next");
                    let event = feed.next_within(wait::TIMEOUT)?;
                    Ok(event.map_or(Value::Null, answer::event_to_value).into())
                }
                (Some(Variable::Transaction(transaction)), _) => match operation {
                    "commit" => CommandOutput::from_serializable(&transaction.commit_by_ref()?),
                    "rollback" => {
                        transaction.rollback();
                        Ok(CommandOutput::Nothing)
                    }
                    other => panic!("transactions have no {other}"),
                },
                (_, Some((transaction, name))) => match self.variables.get(transaction) {
                    Some(Variable::Transaction(transaction)) => {
                        call_in_transaction(transaction, name, operation, arguments)
                    }
                    _ => panic!("{transaction} is not a transaction"),
                },
                _ => self.call_collection_method(&self.db.collection(target), command, arguments),
            },
        }
    }

    fn store_variable(&mut self, command: &ScenarioCommand, variable: Variable) -> CommandOutput {
        let name = command.variable.clone().expect("this goes into a variable");
        self.variables.insert(name, variable);
        CommandOutput::Nothing
    }

    fn call_module_function(&self, operation: &str, args: &mut Arguments) -> Result<CommandOutput> {
        match operation {
            "check" => {
                let key =
                    args.take_string("verifier_key").unwrap_or_else(|| self.verifier_key.clone());
                let receipt = args.take_bytes("receipt");
                let since = args.take_string("since");
                let keys = VerifierKeys::parse(&key)?;
                let checked = match since {
                    None => blockdb::check(&receipt, &keys)?,
                    Some(since) => blockdb::check_with(
                        &receipt,
                        &keys,
                        CheckOptions { since: Some(&since), ..Default::default() },
                    )?,
                };
                Ok(answer::checked_receipt_to_value(checked).into())
            }
            "check_answer" => {
                let key =
                    args.take_string("verifier_key").unwrap_or_else(|| self.verifier_key.clone());
                check_answer(&VerifierKeys::parse(&key)?, args)
            }
            "unpack" => {
                let parts = blockdb::unpack(&args.take_bytes("receipt"))?;
                Ok(CommandOutput::Many(parts.into_iter().map(|(name, _)| name.into()).collect()))
            }
            "restore" => {
                let (from, to) =
                    (args.take_required_string("from"), args.take_required_string("to"));
                let time = args.take_string("at").as_deref().map(Timestamp::parse).transpose()?;
                let options =
                    Options::new().apply_erasures(args.take_string("erasures").as_deref());
                let report = options.restore_to_blocks_or_time(from, to, &[], time)?;
                Ok(CommandOutput::One((report.collections.len() as i64).into()))
            }
            other => panic!("the module has no {other}"),
        }
    }

    fn call_database_method(
        &mut self,
        command: &ScenarioCommand,
        args: &mut Arguments,
    ) -> Result<CommandOutput> {
        let db = self.db;
        match &*command.operation {
            "create_collection" => {
                let name = args.take_required_string("name");
                let mut options = CollectionOptions::new()
                    .if_not_exists(args.take_bool("if_not_exists").unwrap_or_default());
                if let Some(schema) = args.take_object("schema") {
                    options = options.schema(schema);
                }
                let indexes =
                    if args.contains("indexes") { args.take_list("indexes") } else { Vec::new() };
                for index in indexes {
                    options = options
                        .with_index(blockdb::Document::from_serialize(&index)?.deserialize()?);
                }
                for (setting, value) in args.take_remaining() {
                    options = options.set(&setting, value);
                }
                db.create_collection(&name, options)?;
                Ok(CommandOutput::Nothing)
            }
            "collections" => CommandOutput::from_list(
                db.collections(&args.take_string("prefix").unwrap_or_default())?,
            ),
            "drop_collection" => {
                let purge = args.take_bool("purge").unwrap_or_default();
                let final_state = db.drop_collection(&args.take_required_string("name"), purge)?;
                CommandOutput::from_serializable(&serde_json::json!({
                    "dropped_at": Timestamp::from_micros(final_state.dropped_us).to_string(),
                    "size": final_state.size,
                    "root": hex(&final_state.root),
                    "erased": final_state.erased,
                }))
            }
            "erase_subject" => {
                let subject = args.take_required_string("subject");
                let reason = args.take_required_string("reason");
                CommandOutput::from_serializable(&db.erase_subject_with(
                    &subject,
                    &reason,
                    &args.take_subject_options(),
                )?)
            }
            "export_subject" => CommandOutput::from_serializable(&db.export_subject(
                &args.take_required_string("subject"),
                &args.take_subject_options(),
            )?),
            "run" => {
                let operations = serde_json::to_string(&args.take_list("operations")).unwrap();
                let list = OperationList::from_json(&operations)?;
                let options = args.take_transaction_options();
                let run_result = match args.take_request_id() {
                    None => db.run(&list, options)?,
                    Some(id) => db.run_once(&list, options, &id?)?,
                };
                let to_value = |result| match result {
                    OperationResult::Written(written) => answer::to_value(&written),
                    OperationResult::Read(read) => {
                        Ok(read.map_or(Value::Null, answer::record_to_value))
                    }
                };
                Ok(CommandOutput::Many(
                    run_result.results.into_iter().map(to_value).collect::<Result<_>>()?,
                ))
            }
            "begin" => {
                let options = args.take_transaction_options();
                self.transaction_id = args.take_request_id().transpose()?;
                let transaction = match &self.transaction_id {
                    None => db.begin(options)?,
                    Some(id) => db.begin_once(options, id)?,
                };
                Ok(self.store_variable(command, Variable::Transaction(Box::new(transaction))))
            }
            "changes" => {
                let prefix = args.take_string("prefix").unwrap_or_default();
                let cursor = args.take_string("after");
                let events = db.changes(&prefix, cursor.as_deref())?;
                feed_output(command, events)
            }
            "watch" => {
                let prefix = args.take_string("prefix").unwrap_or_default();
                let cursor = args.take_string("after");
                let feed = db.watch(&prefix, cursor.as_deref())?;
                Ok(self.store_variable(command, Variable::Feed(Box::new(feed))))
            }
            "verify" => verify(db, args.take_string("collection"), args),
            "stats" => CommandOutput::from_serializable(&db.stats()?),
            "backup" => {
                CommandOutput::from_serializable(&db.backup(args.take_required_string("dir"))?)
            }
            "expire" => CommandOutput::from_serializable(
                &db.expire(args.take_bool("confirm").unwrap_or_default())?,
            ),
            "archive" => CommandOutput::from_serializable(&db.archive(&ArchiveOptions {
                take_over: args.take_bool("take_over").unwrap_or_default(),
                folder: args.take_string("folder"),
                clean: args.take_bool("clean").unwrap_or_default(),
                confirm: args.take_bool("confirm").unwrap_or_default(),
            })?),
            "encryption" => CommandOutput::from_serializable(&db.encryption()?),
            "encrypt" => CommandOutput::from_serializable(&db.encrypt()?),
            "rotate_master_key" => CommandOutput::from_serializable(&db.rotate_master_key()?),
            "erasures" => Ok(CommandOutput::One(db.erasures()?.into())),
            "verifier_key" => Ok(CommandOutput::One(db.verifier_key()?.into())),
            "close" => db.close().map(|()| CommandOutput::Nothing),
            other => panic!("databases have no {other}"),
        }
    }

    fn call_collection_method(
        &mut self,
        collection: &Collection,
        command: &ScenarioCommand,
        args: &mut Arguments,
    ) -> Result<CommandOutput> {
        let record_or_null =
            |record: Option<_>| record.map_or(Value::Null, answer::record_to_value);
        Ok(match &*command.operation {
            "insert" => answer::record_to_value(insert(collection, args)?).into(),
            "put" => answer::record_to_value(put(collection, args)?).into(),
            "update" => answer::record_to_value(update(collection, args)?).into(),
            "get_or_insert" => answer::record_to_value(
                collection
                    .get_or_insert(&args.take_required_string("key"), args.take_document())?,
            )
            .into(),
            "insert_many" => {
                let items = args.take_list("items").into_iter().map(|item| match item {
                    Value::Object(item) => Arguments::new(item).take_item(),
                    other => panic!("{other:?} is not an item"),
                });
                let on_error = match args.take_string("on_error").as_deref() {
                    Some("skip") => OnError::Skip,
                    _ => OnError::Stop,
                };
                let batch = args.take_u64("batch").unwrap_or(1000) as usize;
                let options = InsertMany { on_error, batch };
                CommandOutput::from_serializable(&collection.insert_many_with(
                    items,
                    options,
                    &mut |_, _| {},
                )?)?
            }
            "get" => {
                let key = args.take_required_string("key");
                let revision = args.take_u64("revision");
                record_or_null(collection.get_revision_or_as_of(
                    &key,
                    revision,
                    args.take_as_of(),
                )?)
                .into()
            }
            "get_many" => {
                let keys = args.take_strings("keys");
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                CommandOutput::Many(
                    collection.get_many(&keys)?.into_iter().map(record_or_null).collect(),
                )
            }
            "history" => CommandOutput::from_records(
                collection.history(&args.take_required_string("key"))?.into_iter().map(Ok),
            )?,
            "scan" => {
                let scan = collection.scan_range(args.take_key_range()).as_of(args.take_as_of());
                let scan =
                    args.take_u64("limit").into_iter().fold(scan, |scan, limit| scan.limit(limit));
                CommandOutput::from_records(scan.into_iter())?
            }
            "find" => CommandOutput::from_records(build_find(collection, args)?.into_iter())?,
            "find_one" => {
                record_or_null(collection.find_one(args.take_object("filter").unwrap_or_default())?)
                    .into()
            }
            "page" => {
                let limit = args.take_u64("limit").unwrap_or(100);
                let cursor = args.take_string("cursor");
                let page = build_find(collection, args)?.page(limit, cursor.as_deref())?;
                let mut object = Object::new();
                let records = page.records.into_iter().map(answer::record_to_value);
                object.insert("records", records.collect::<Vec<_>>());
                object.insert("next_cursor", page.next_cursor);
                CommandOutput::One(object.into())
            }
            "explain" => {
                CommandOutput::from_serializable(&build_find(collection, args)?.explain()?)?
            }
            "count" => match (
                args.take_object("filter"),
                args.take_as_of(),
                args.take_bool("all_revisions"),
            ) {
                (None, LogBound::Open, None) => {
                    CommandOutput::One((collection.count()? as i64).into())
                }
                (filter, as_of, all_revisions) => {
                    let find = collection.find(filter.unwrap_or_default())?.as_of(as_of);
                    let find = find.all_revisions(all_revisions.unwrap_or_default());
                    CommandOutput::One((find.count()? as i64).into())
                }
            },
            "aggregate" => groups_output(collection.aggregate(&args.take_aggregate())?),
            "changes" => {
                let (after, until) = (args.take_log_bound("after"), args.take_log_bound("until"));
                feed_output(command, collection.changes(after, until)?)?
            }
            "watch" => {
                let feed = match (args.take_log_bound("after"), args.take_object("filter")) {
                    (after, None) => collection.watch(after)?,
                    (after, Some(filter)) => collection.watch_matching(after, filter)?,
                };
                self.store_variable(command, Variable::Feed(Box::new(feed)))
            }
            "seal" => CommandOutput::from_serializable(&collection.seal()?)?,
            "block" => {
                CommandOutput::from_serializable(&collection.block(args.take_u64("id").unwrap())?)?
            }
            "checkpoint" => CommandOutput::One(collection.checkpoint()?.into()),
            "prove" => {
                let options = ProveOptions {
                    revision: args.take_u64("revision"),
                    since: args.take_string("since"),
                    block: args.take_bool("block").unwrap_or_default(),
                    cose: args.take_bool("cose").unwrap_or_default(),
                };
                let receipt = collection.prove_with(&args.take_required_string("key"), &options)?;
                CommandOutput::One(Value::Binary(receipt))
            }
            "consistency" => {
                let proof = collection.consistency(
                    args.take_u64("from_size").unwrap(),
                    args.take_u64("to_size").unwrap(),
                )?;
                CommandOutput::Many(proof.path.iter().map(|hash| hex(hash).into()).collect())
            }
            "ask_witnesses" => {
                let policy = args.take_string("policy").unwrap_or_else(|| "all".to_owned());
                CommandOutput::from_serializable(&ask_now(
                    collection,
                    &args.take_strings("witnesses"),
                    &policy,
                )?)?
            }
            "get_verified" => {
                answer::record_to_value(collection.get_verified(&args.take_required_string("key"))?)
                    .into()
            }
            "verify_against" => CommandOutput::from_serializable(
                &collection.verify_against(&args.take_required_string("note"))?,
            )?,
            "scan_verified" => CommandOutput::from_records(
                collection.scan_verified(args.take_u64("after"), args.take_u64("until"))?,
            )?,
            "make_provable" => CommandOutput::from_serializable(&collection.make_provable(
                &args.take_required_string("index"),
                args.take_string("sum").as_deref(),
            )?)?,
            "prove_find" => {
                let options = ProveFindOptions {
                    history: args.take_bool("history").unwrap_or_default(),
                    totals: args.take_bool("totals").unwrap_or_default(),
                    sum: args.take_string("sum"),
                    as_of_seq: args.take_u64("as_of_seq"),
                    since: args.take_string("since"),
                    last: args.take_bool("last").unwrap_or_default(),
                };
                CommandOutput::One(Value::Binary(
                    collection.prove_find(args.take_object("filter").unwrap(), &options)?,
                ))
            }
            "find_verified" => {
                let history = args.take_bool("history").unwrap_or_default();
                let options =
                    FindVerifiedOptions { history, as_of_seq: args.take_u64("as_of_seq") };
                CommandOutput::from_records(
                    collection.find_verified(args.take_object("filter").unwrap(), options)?,
                )?
            }
            "count_verified" => {
                let filter = args.take_object("filter").unwrap();
                let sum = args.take_string("sum");
                CommandOutput::from_serializable(
                    &collection.count_verified(filter, sum.as_deref())?,
                )?
            }
            "describe" => CommandOutput::from_serializable(&collection.describe()?)?,
            "stats" => CommandOutput::from_serializable(&collection.stats()?)?,
            "configure" => {
                let changes: Vec<(String, Value)> = args.take_remaining().collect();
                CommandOutput::from_serializable(&collection.configure(&changes)?)?
            }
            "set_schema" => {
                let schema = Document::from_value(&args.take_object("schema").unwrap())?;
                CommandOutput::One(i64::from(collection.set_schema(&schema)?).into())
            }
            "create_index" => {
                let options = IndexOptions {
                    unique: args.take_bool("unique").unwrap_or_default(),
                    sparse: args.take_bool("sparse").unwrap_or_default(),
                    if_not_exists: args.take_bool("if_not_exists").unwrap_or_default(),
                    ..IndexOptions::default()
                };
                let fields = args.take_strings("fields");
                let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
                CommandOutput::from_serializable(&collection.create_index(
                    &args.take_required_string("name"),
                    &fields,
                    options,
                )?)?
            }
            "drop_index" => collection
                .drop_index(&args.take_required_string("name"))
                .map(|()| CommandOutput::Nothing)?,
            "indexes" => CommandOutput::from_list(collection.indexes()?)?,
            "erase" => {
                let keys = args.take_strings("keys");
                let reason = args.take_required_string("reason");
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                let all = args.take_bool("all_revisions").unwrap_or_default();
                let revisions = ErasedRevisions::of(args.take_u64("revision"), all);
                let in_background = args.take_bool("background").unwrap_or_default();
                CommandOutput::from_serializable(
                    &collection.erase(&keys, &EraseOptions { revisions, reason, in_background })?,
                )?
            }
            "hold" => {
                let name = args.take_required_string("name");
                let keys = args.take_strings("keys");
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                let filter =
                    args.take_object("filter").as_ref().map(Document::from_value).transpose()?;
                collection.hold(&name, &keys, filter.as_ref()).map(|()| CommandOutput::Nothing)?
            }
            "release" if args.take_bool("confirm") == Some(true) => collection
                .release_confirmed(&args.take_required_string("name"))
                .map(|()| CommandOutput::Nothing)?,
            "release" => collection
                .release(&args.take_required_string("name"))
                .map(|()| CommandOutput::Nothing)?,
            "holds" => CommandOutput::from_list(collection.holds()?)?,
            "due" => CommandOutput::from_serializable(
                &collection.due(args.take_u64("days").unwrap_or_default())?,
            )?,
            "export_tlog" => CommandOutput::from_serializable(
                &collection.export_tlog(args.take_required_string("dir"), &|_, _| {})?,
            )?,
            "verify" => verify(self.db, Some(collection.name().to_owned()), args)?,
            other => panic!("collections have no {other}"),
        })
    }
}

fn insert(collection: &Collection, args: &mut Arguments) -> Result<Record> {
    let item = args.take_item();
    match args.take_request_id() {
        None => collection.insert(item),
        Some(id) => collection.insert_once(item, &id?),
    }
}

fn put(collection: &Collection, args: &mut Arguments) -> Result<Record> {
    let key = args.take_required_string("key");
    let document = args.take_document();
    let expected_revision = args.take_u64("expect");
    match args.take_request_id() {
        None => collection.put(&key, document, expected_revision),
        Some(id) => collection.put_once(&key, document, expected_revision, &id?),
    }
}

/// Changes a record: the function sets the fields in `new_fields`.
fn update(collection: &Collection, args: &mut Arguments) -> Result<Record> {
    let key = args.take_required_string("key");
    let new_fields = args.take_object("set").expect("needs the fields to set");
    let has_model = args.take_string("model").is_some();
    let set_fields = |document: Document| {
        let mut fields = document.try_to_object()?;
        for (name, value) in new_fields.iter() {
            fields.insert(name, value.clone());
        }
        Document::from_value(&fields)
    };
    let change = |document: Document| match has_model {
        true => models::change_as_order(document, set_fields),
        false => set_fields(document),
    };
    let default = args.take_object("default").as_ref().map(Document::from_value).transpose()?;
    match (args.take_request_id(), default) {
        (None, None) => collection.update(&key, change),
        (None, Some(default)) => collection.update_or(&key, default, change),
        (Some(id), default) => collection.update_once(&key, default, &id?, change),
    }
}

fn check_answer(keys: &VerifierKeys, args: &mut Arguments) -> Result<CommandOutput> {
    let filter = args.take_object("filter").as_ref().map(Document::from_value).transpose()?;
    let key = args.take_string("key");
    let since = args.take_string("since");
    let sum = args.take_string("sum");
    let options = AnswerOptions {
        log: CheckOptions { key: key.as_deref(), since: since.as_deref(), ..Default::default() },
        filter: filter.as_ref(),
        as_of_seq: args.take_u64("as_of_seq"),
        sum: sum.as_deref(),
        ..AnswerOptions::default()
    }
    .with_form(args.take_bool("history") == Some(true), args.take_bool("totals") == Some(true))?;
    answer::checked_completeness_proof_to_value(blockdb::check_answer(
        &args.take_bytes("answer"),
        keys,
        options,
    )?)
    .map(CommandOutput::One)
}

fn verify(db: &Db, collection: Option<String>, args: &mut Arguments) -> Result<CommandOutput> {
    let options = VerifyOptions {
        collection,
        against: args.take_string("against"),
        expect: args.contains("expect").then(|| args.take_bytes("expect")),
        from_block: args.take_u64("from_block"),
        ..VerifyOptions::default()
    };
    CommandOutput::from_serializable(&db.verify(&options, &|_, _| {})?)
}

/// The records of a feed. A variable gets its last event instead.
fn feed_output(
    command: &ScenarioCommand,
    events: impl Iterator<Item = Result<Event>>,
) -> Result<CommandOutput> {
    let events = events.filter(|it| !it.as_ref().is_ok_and(|event| event.record().is_none()));
    if command.variable.is_some() {
        return Ok(events.last().transpose()?.map_or(Value::Null, answer::event_to_value).into());
    }
    CommandOutput::from_records(
        events.filter_map(|event| event.map(Event::into_record).transpose()),
    )
}

fn build_find(collection: &Collection, args: &mut Arguments) -> Result<Find> {
    let mut find =
        collection.find(args.take_object("filter").unwrap_or_default())?.as_of(args.take_as_of());
    find = find.all_revisions(args.take_bool("all_revisions").unwrap_or_default());
    if args.contains("sort") {
        find = find.sort_by(&args.take_strings("sort"))?;
    }
    if args.contains("fields") {
        find = find.fields(&args.take_strings("fields"))?;
    }
    find = find.skip(args.take_u64("skip").unwrap_or_default());
    Ok(args.take_u64("limit").into_iter().fold(find, |find, limit| find.limit(limit)))
}

/// Executes an operation on a collection of a transaction.
fn call_in_transaction(
    transaction: &Transaction,
    name: &str,
    operation: &str,
    args: &mut Arguments,
) -> Result<CommandOutput> {
    let collection = transaction.collection(name);
    Ok(match operation {
        "insert" => CommandOutput::One(collection.insert(args.take_item())?.into()),
        "put" => {
            let key = args.take_required_string("key");
            let expected_revision = args.take_u64("expect");
            CommandOutput::One(
                collection.put(&key, args.take_document(), expected_revision)?.into(),
            )
        }
        "get" => {
            let key = args.take_required_string("key");
            let is_for_update = args.take_bool("for_update").unwrap_or_default();
            let found = if is_for_update {
                collection.get_for_update(&key)?
            } else {
                collection.get(&key)?
            };
            found.map_or(Value::Null, answer::record_to_value).into()
        }
        "scan" => {
            let limit = args.take_u64("limit");
            CommandOutput::from_records(collection.scan_range(args.take_key_range(), limit)?)?
        }
        "find" => {
            let mut find = collection.find(args.take_object("filter").unwrap_or_default())?;
            if args.contains("sort") {
                find = find.sort_by(&args.take_strings("sort"))?;
            }
            find = find.skip(args.take_u64("skip").unwrap_or_default());
            let find =
                args.take_u64("limit").into_iter().fold(find, |find, limit| find.limit(limit));
            CommandOutput::from_records(find.iter()?)?
        }
        "count" => {
            let filter = args.take_object("filter").unwrap_or_default();
            CommandOutput::One((collection.find(filter)?.count()? as i64).into())
        }
        "aggregate" => groups_output(collection.aggregate(&args.take_aggregate())?),
        other => panic!("collections of a transaction have no {other}"),
    })
}

/// Groups, one line each.
fn groups_output(groups: Vec<Document>) -> CommandOutput {
    CommandOutput::Many(groups.iter().map(|group| group.to_object().into()).collect())
}
