//! The buffer of `blockdb/pino`.

use std::sync::Arc;

use blockdb::{ConnectOptions, Durability, MasterKey, Result};
use blockdb_logs::{Logger, Outbox, Patience, Place, TIMEOUT_MS, Target};

use crate::answer::{Answer, Items};
use crate::operations::{Resource, unknown};
use crate::request::Request;

pub fn start(mut ask: Request<'_>) -> Result<Answer> {
    let db = ask.text()?.to_owned();
    let collection = ask.text()?.to_owned();
    let host = ask.text()?.to_owned();
    let bytes_max = ask.number()?;
    let mut text = || ask.optional(Request::text).map(|text| text.map(str::to_owned));
    let token = text()?;
    let ca = text()?;
    let master_key = text()?;
    let durability = text()?.map(|text| Durability::parse(&text)).transpose()?;
    let memory_mb = ask.optional(Request::number)?;
    let place = if db.contains("://") { Place::Server } else { Place::Folder };
    let open = Arc::new(move || {
        if place == Place::Server {
            let options = ConnectOptions::new().timeout_ms(TIMEOUT_MS);
            let options = token.iter().fold(options, |options, token| options.token(token));
            return ca.iter().fold(options, |options, ca| options.ca(ca)).connect(&db);
        }
        let keys = master_key.iter().map(|key| MasterKey::new(key));
        let options = keys.fold(blockdb_storage::options(), |options, key| options.master_key(key));
        let options = durability.iter().fold(options, |options, it| options.durability(*it));
        let options = memory_mb.iter().fold(options, |options, it| options.memory_mb(*it));
        blockdb_server::shared(options)?.open(&db)
    });
    let target = Target { logger: Logger::Pino, host, collection, place, open, bytes_max };
    Ok(Answer::Resource(Resource::Outbox(Outbox::start(target)?)))
}

pub fn carry_out(outbox: &Outbox, operation: &str, mut ask: Request<'_>) -> Result<Answer> {
    let is_done = match operation {
        "add" => outbox.add(&ask.document()?)?,
        "flush" => outbox.wait(Patience::Call).finish(),
        "end" => {
            outbox.close(None);
            outbox.wait(Patience::End).finish()
        }
        _ => return Err(unknown(operation)),
    };
    Ok(Items::new().flag(is_done).into())
}
