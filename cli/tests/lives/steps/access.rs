//! Tokens and roles. Calls pass the checks that a server applies, without its network. A *life* is one run of
//! random steps on a database, which is compared with a model. The number of a step is its relative weight.

use std::sync::Arc;

use blockdb::internals::access::{
    AccessGuard, AccessRegistry, AccessRequest, AccessResult, AuditLog, CollectionPattern, NewToken,
};
use blockdb::{Code, Db, EraseOptions, Value};

use super::{Step, records};
use crate::check_result::{CheckResult, Failure, ensure};
use crate::life::{COLLECTION_NAMES, LifeSimulation};
use crate::model::{Token, key_text};

pub const STEPS: &[Step] = &[
    Step::new("create a token", 2, create_token).possible_if(|life| life.model.tokens.len() < 3),
    Step::new("revoke a token", 1, revoke_token)
        .possible_if(|life| life.model.tokens.iter().any(|token| !token.is_revoked)),
    Step::new("a user tries everything", 3, try_all_calls)
        .possible_if(|life| life.has_live_record() && !life.model.tokens.is_empty()),
];

fn create_token(life: &mut LifeSimulation) -> CheckResult {
    let role = life.pick_random(&["reader", "writer", "operator", "eraser", "admin"]);
    let name = format!("user-{}", life.next_serial_number());
    let collection = life.pick_random(&COLLECTION_NAMES);
    life.log_detail(format!("{name}: {role} of {collection}"));
    let roles = vec![role.to_owned()];
    let patterns = vec![CollectionPattern::parse(collection)?];
    let new_token = NewToken { name: name.clone(), roles, on: Some(patterns), ..NewToken::default() };
    let AccessResult::Issued(issued) =
        life.running_db.leader_db().manage_access(&AccessRequest::CreateToken(new_token))?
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

fn revoke_token(life: &mut LifeSimulation) -> CheckResult {
    let token = life.model.tokens.iter_mut().find(|token| !token.is_revoked);
    let token = token.expect("the step is possible");
    token.is_revoked = true;
    let token = token.clone();
    life.log_detail(&token.name);
    life.running_db
        .leader_db()
        .manage_access(&AccessRequest::RevokeToken { name: token.name.clone() })?;
    check_revoked(life, &token)
}

fn check_revoked(life: &LifeSimulation, token: &Token) -> CheckResult {
    let code = log_in(&life.running_db.leader_db(), token).err().map(|error| error.code());
    ensure!(code == Some(Code::Unauthenticated), "the revoked {token:?} gets {code:?}");
    Ok(())
}

/// The database with the rights of a token.
pub fn log_in(db: &Db, token: &Token) -> blockdb::Result<Db> {
    let registry = Arc::new(AccessRegistry::new(db.database()));
    Ok(db.with_access_guard(&Arc::new(AccessGuard {
        principal: registry.authenticate(&token.secret)?,
        registry,
        client_address: None,
        audit_log: Arc::new(AuditLog::new(db.database())),
        audited_read_patterns: Arc::default(),
        is_rechecked_by_leader: false,
    })))
}

/// A user reads and writes if the role allows it, and tries each call that it does not allow.
fn try_all_calls(life: &mut LifeSimulation) -> CheckResult {
    let token = life.pick_random(&life.model.tokens.clone());
    let (name, key) = life.pick_record();
    life.log_detail(format!("{} uses {name}", token.name));
    if token.is_revoked {
        return check_revoked(life, &token);
    }
    let db = log_in(&life.running_db.leader_db(), &token)?;
    let collection = db.collection(&name);
    let key = key_text(key);
    let role = if token.collection == name { token.role } else { "none" };
    let require_denied = |action: &str, result: blockdb::Result<()>| {
        let code = result.as_ref().err().map(blockdb::Error::code);
        ensure!(
            code == Some(Code::PermissionDenied),
            "{token:?} may not {action} in {name}, but gets {result:?}"
        );
        Ok(())
    };
    match role {
        "reader" | "writer" => drop(collection.history(&key)?),
        _ => require_denied("read", collection.history(&key).map(drop))?,
    }
    if role != "eraser" {
        let options = EraseOptions { reason: "a wish".to_owned(), ..EraseOptions::default() };
        require_denied("erase", collection.erase(&[&key], &options).map(drop))?;
        require_denied("drop", db.drop_collection(&name, true).map(drop))?;
    }
    // These lead to a loss of records, so they need the roles `operator` and `eraser` together.
    let model_collection = &life.model.collections[&name];
    if model_collection.retain_min_days == 0 {
        let changes = [("retain_max_days", Value::from(1)), ("confirm", Value::from(true))];
        let changes = changes.map(|(setting, value)| (setting.to_owned(), value));
        require_denied("lower the maximum", collection.configure(&changes).map(drop))?;
    }
    for hold in model_collection.holds.keys() {
        require_denied("release a hold", collection.release_confirmed(hold))?;
    }
    require_denied("confirm the clock", db.expire(true).map(drop))?;
    match role {
        "writer" => records::write_one(life, &db, &name),
        _ => require_denied("write", records::write_unmodeled(&db, &name, 0, 0).map(drop)),
    }
}
