//! Operations that need no open database: opening one, restoring and repairing, and checking receipts and answers.

use std::sync::Arc;

use blockdb::api::catalogue::{OPERATIONS, Operation};
use blockdb::hosting::system::{RealVfs, Vfs};
use blockdb::proof::assessment::require_collection;
use blockdb::{
    ConnectOptions, Durability, MasterKey, Options, Result, Timestamp, Trust, check_with, unpack,
};
use blockdb_audit::timestamp::{self, Authority};

use crate::answer::{Answer, Items};
use crate::operations::{Resource, answers, logs, periods, unknown};
use crate::request::Request;

pub fn carry_out(operation: &str, ask: Request<'_>) -> Result<Answer> {
    match operation {
        "open" => open(ask),
        "connect" => connect(ask),
        "outbox" => logs::start(ask),
        "check" => check(ask),
        "check_answer" => answers::check(ask),
        "check_period" => periods::check(ask),
        "unpack" => {
            let mut ask = ask;
            let files = unpack(ask.bytes()?)?;
            let named =
                |items: Items, (name, bytes): (&str, Vec<u8>)| items.text(name).bytes(&bytes);
            Ok(files.into_iter().fold(Items::new(), named).into())
        }
        "restore" => restore(ask),
        "verify_backup" => verify_backup(ask),
        "repair" => {
            let mut ask = ask;
            let path = ask.text()?;
            let collection = ask.optional(Request::text)?;
            Ok(Items::new().info(&blockdb_storage::options().repair(path, collection)?).into())
        }
        "operations" => Ok(Items::new().info(&names()).into()),
        _ => Err(unknown(operation)),
    }
}

/// All operations of the engine's API. Tests use them to check that the binding is complete.
fn names() -> Vec<String> {
    OPERATIONS.iter().map(Operation::path).collect()
}

fn open(mut ask: Request<'_>) -> Result<Answer> {
    let path = ask.text()?;
    let mut options = blockdb_storage::options();
    if let Some(create) = ask.optional(Request::flag)? {
        options = options.create(create);
    }
    options = options.read_only(ask.flag()?);
    if let Some(durability) = ask.optional(Request::text)? {
        options = options.durability(Durability::parse(durability)?);
    }
    if let Some(memory_mb) = ask.optional(Request::number)? {
        options = options.memory_mb(memory_mb);
    }
    if let Some(key) = ask.optional(Request::text)? {
        options = options.verifier_key(key);
    }
    if let Some(state) = ask.optional(Request::output_path)? {
        options = options.state(state);
    }
    if let Some(wait_ms) = ask.optional(Request::number)? {
        options = options.wait_ms(wait_ms);
    }
    if let Some(key) = ask.optional(Request::text)? {
        options = options.master_key(MasterKey::new(key));
    }
    if ask.flag()? {
        options = blockdb_server::shared(options)?;
    }
    Ok(Answer::Resource(Resource::Database(options.open(path)?)))
}

fn connect(mut ask: Request<'_>) -> Result<Answer> {
    let urls = ask.text()?;
    let mut options = ConnectOptions::new();
    if let Some(timeout_ms) = ask.optional(Request::number)? {
        options = options.timeout_ms(timeout_ms);
    }
    if let Some(key) = ask.optional(Request::text)? {
        options = options.verifier_key(key);
    }
    if let Some(state) = ask.optional(Request::output_path)? {
        options = options.state(state);
    }
    if let Some(token) = ask.optional(Request::text)? {
        options = options.token(token);
    }
    if let Some(ca) = ask.optional(Request::text)? {
        options = options.ca(ca);
    }
    if let Some(reads) = ask.optional(Request::text)? {
        options = options.reads(reads.parse()?);
    }
    Ok(Answer::Resource(Resource::Database(options.connect(urls)?)))
}

fn check(mut ask: Request<'_>) -> Result<Answer> {
    let receipt = ask.bytes()?;
    let keys = ask.optional(Request::text)?;
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs::new());
    let trust = Trust::from_config(&vfs, keys, None)?;
    trust.require_key()?;
    let options = ask.check_options()?;
    let (checked, existed_before) = match ask.optional(Request::text)? {
        None => (check_with(receipt, trust.keys(), options)?, None),
        Some(path) => {
            let stamped =
                timestamp::check(receipt, trust.keys(), options, &Authority::from_file(path)?)?;
            (stamped.checked, Some(stamped.existed_before.to_string()))
        }
    };
    require_collection(ask.optional(Request::text)?, &checked.collection)?;
    let mut items = Items::new()
        .text(&checked.origin)
        .number(checked.size)
        .number(checked.witnesses as u64)
        .flag(checked.body_matches)
        .text(checked.cose)
        .optional(checked.block)
        .optional(checked.since)
        .optional(checked.replaces.as_ref().map(ToString::to_string))
        .optional(existed_before)
        .info(&checked.assessment);
    items.record(Some(&checked.record));
    Ok(items.into())
}

fn restore(mut ask: Request<'_>) -> Result<Answer> {
    let backup = ask.text()?;
    let dir = ask.output_path()?;
    let time = ask.optional(Request::text)?.map(Timestamp::parse).transpose()?;
    let options = Options::new().apply_erasures(ask.optional(Request::text)?);
    let mut blocks = Vec::new();
    while ask.has_more() {
        blocks.push((ask.text()?, ask.number()?));
    }
    let chosen =
        blockdb_storage::RestoreOptions { blocks: &blocks, at: time, ..Default::default() };
    let report = blockdb_storage::restore(&options, backup, dir, &chosen)?;
    Ok(Items::new().info(&report).into())
}

fn verify_backup(mut ask: Request<'_>) -> Result<Answer> {
    let options = blockdb_storage::options();
    let report = blockdb_storage::verify_backup(&options, ask.text()?, &Default::default())?;
    Ok(Items::new().info(&report).into())
}
