//! Tokens and roles. Calls pass the checks that a server applies, without its network.

use std::sync::Arc;

use blockdb::internals::access::{
    AccessRequest, AccessResponse, AuditLog, AccessGuard, NewToken, Pattern, AccessRegistry,
};
use blockdb::{Code, Db, EraseOptions, Value};

use super::{Step, records};
use crate::life::{Life, NAMES};
use crate::model::{Token, key_text};
use crate::outcome::{Failure, Outcome, require};

pub const STEPS: &[Step] = &[
    Step::new("create a token", 2, create).when(|life| life.model.tokens.len() < 3),
    Step::new("revoke a token", 1, revoke)
        .when(|life| life.model.tokens.iter().any(|token| !token.is_revoked)),
    Step::new("a user tries everything", 3, try_everything)
        .when(|life| life.has_record() && !life.model.tokens.is_empty()),
];

fn create(life: &mut Life) -> Outcome {
    let role = life.pick(&["reader", "writer", "operator", "eraser", "admin"]);
    let name = format!("user-{}", life.next_number());
    let collection = life.pick(&NAMES);
    life.note(format!("{name}: {role} of {collection}"));
    let roles = vec![role.to_owned()];
    let on = vec![Pattern::parse(collection)?];
    let new = NewToken { name: name.clone(), roles, on, ..NewToken::default() };
    let AccessResponse::Issued(issued) =
        life.site.engine().manage_access(&AccessRequest::CreateToken(new))?
    else {
        return Err(Failure("no token was issued".to_owned()));
    };
    life.model.tokens.push(Token {
        name,
        secret: issued.token,
        role,
        collection,
        is_revoked: false,
    });
    Ok(())
}

fn revoke(life: &mut Life) -> Outcome {
    let token = life.model.tokens.iter_mut().find(|token| !token.is_revoked);
    let token = token.expect("the step is possible");
    token.is_revoked = true;
    let token = token.clone();
    life.note(&token.name);
    life.site.engine().manage_access(&AccessRequest::RevokeToken { name: token.name.clone() })?;
    check_revoked(life, &token)
}

fn check_revoked(life: &Life, token: &Token) -> Outcome {
    let code = log_in(&life.site.engine(), token).err().map(|error| error.code());
    require!(code == Some(Code::Unauthenticated), "the revoked {token:?} gets {code:?}");
    Ok(())
}

/// The database with the rights of a token.
pub fn log_in(engine: &Db, token: &Token) -> blockdb::Result<Db> {
    let registry = Arc::new(AccessRegistry::new(engine.database()));
    Ok(engine.guarded(&Arc::new(AccessGuard {
        principal: registry.authenticate(&token.secret)?,
        registry,
        client_address: None,
        audit: Arc::new(AuditLog::new(engine.database())),
        audited_reads: Arc::default(),
        is_rechecked_by_leader: false,
    })))
}

/// A user reads and writes if the role allows it, and tries each call that it does not allow.
fn try_everything(life: &mut Life) -> Outcome {
    let token = life.pick(&life.model.tokens.clone());
    let (name, key) = life.pick_record();
    life.note(format!("{} uses {name}", token.name));
    if token.is_revoked {
        return check_revoked(life, &token);
    }
    let db = log_in(&life.site.engine(), &token)?;
    let collection = db.collection(&name);
    let key = key_text(key);
    let role = if token.collection == name { token.role } else { "none" };
    let refused = |what: &str, result: blockdb::Result<()>| {
        let code = result.as_ref().err().map(blockdb::Error::code);
        require!(
            code == Some(Code::PermissionDenied),
            "{token:?} may not {what} in {name}, but gets {result:?}"
        );
        Ok(())
    };
    match role {
        "reader" | "writer" => drop(collection.history(&key)?),
        _ => refused("read", collection.history(&key).map(drop))?,
    }
    if role != "eraser" {
        let options = EraseOptions { reason: "a wish".to_owned(), ..EraseOptions::default() };
        refused("erase", collection.erase(&[&key], &options).map(drop))?;
        refused("drop", db.drop_collection(&name, true).map(drop))?;
    }
    // These lead to a loss of records, so they need the roles `operator` and `eraser` together.
    let log = &life.model.logs[&name];
    if log.min_days == 0 {
        let changes = [("retain_max_days", Value::from(1)), ("confirm", Value::from(true))];
        let changes = changes.map(|(setting, value)| (setting.to_owned(), value));
        refused("lower the maximum", collection.configure(&changes).map(drop))?;
    }
    for hold in log.holds.keys() {
        refused("release a hold", collection.release_confirmed(hold))?;
    }
    refused("confirm the clock", db.expire(true).map(drop))?;
    match role {
        "writer" => records::write_one(life, &db, &name),
        _ => refused("write", records::store(&db, &name, 0, 0).map(drop)),
    }
}
