//! Checks every operation of one caller against its rights, and records administrative ones in the audit log.

use std::sync::Arc;

use super::audit::{AuditLog, Event, Outcome};
use super::pattern::Pattern;
use super::permission::{Needs, Permission};
use super::principal::Principal;
use super::registry::Registry;
use crate::error::{Code, Error, Result};
use crate::limits::COLLECTION_NAME_BYTES_MAX;

/// The rights of one caller during a request.
#[derive(Clone, Debug)]
pub struct Guard {
    /// The caller, as it was when the request began.
    pub principal: Arc<Principal>,
    /// The tokens and roles.
    pub registry: Arc<Registry>,
    /// The address of the client.
    pub from: Option<Arc<str>>,
    /// The audit log.
    pub audit: Arc<AuditLog>,
    /// Collections whose reads are recorded too.
    pub audited_reads: Arc<[Pattern]>,
    /// Whether the leader of the cluster checks a refused request again. The leader then records the refusal.
    pub is_judged_again: bool,
}

/// The part of a collection that an operation changes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Part<'a> {
    /// The name of an index.
    pub index: Option<&'a str>,
    /// The name of a legal hold.
    pub hold: Option<&'a str>,
}

impl Guard {
    fn event<'a>(
        &'a self,
        operation: &'a str,
        object: Option<&'a str>,
        outcome: Outcome,
    ) -> Event<'a> {
        let Principal { name, tenant, .. } = &*self.principal;
        let tenant = tenant.as_ref().map(|tenant| tenant.name.as_str());
        let from = self.from.as_deref();
        Event { object, from, tenant, ..Event::new(Some(name), operation, outcome) }
    }

    /// Returns the caller with its current rights. Fails with `unauthenticated` if its token has expired or was
    /// revoked.
    pub fn now(&self) -> Result<Arc<Principal>> {
        self.registry.renew(&self.principal)
    }

    /// Records a read of all collections whose names begin with `prefix`, if reads of any of them are audited.
    pub fn note_reads_below(&self, operation: &str, prefix: &str) -> Result<()> {
        let below = Pattern::parse(&format!("{prefix}*"))?;
        match self.audited_reads.iter().any(|on| on.and(&below).is_some()) {
            true => self.audit.note(&self.event(operation, Some(prefix), Outcome::Begun)),
            false => Ok(()),
        }
    }

    /// Fails with `permission_denied` if the caller has no right to an operation. The error does not reveal whether
    /// the collection exists.
    pub fn check(&self, operation: &str, needs: Needs, collection: Option<&str>) -> Result<()> {
        self.check_key(operation, needs, collection, None)
    }

    /// Like [`AccessGuard::check`], for an operation on one record.
    pub fn check_key(
        &self,
        operation: &str,
        needs: Needs,
        collection: Option<&str>,
        key: Option<&str>,
    ) -> Result<()> {
        if let Some(length) = collection.map(str::len).filter(|it| *it > COLLECTION_NAME_BYTES_MAX)
        {
            return Err(Error::invalid(format!(
                "the name of the collection has {length} bytes, the limit is {COLLECTION_NAME_BYTES_MAX}"
            )));
        }
        self.audit.check_user(&self.principal.name)?;
        if self.now()?.has(needs, collection) {
            let is_audited = |name: &str| self.audited_reads.iter().any(|on| on.covers(name));
            let reads = matches!(
                needs,
                Needs::One(Permission::Read | Permission::Follow | Permission::Prove)
            );
            if reads && collection.is_some_and(is_audited) {
                let event = self.event(operation, collection, Outcome::Begun);
                // A collection that was dropped, or is not known here yet, can have personal keys.
                let may_name = |name| self.audit.has_personal_keys(name) == Some(false);
                let key = key.filter(|_| collection.is_none_or(may_name));
                self.audit.note(&Event { key, ..event })?;
            }
            return Ok(());
        }
        let name = &self.principal.name;
        let place = match collection {
            Some(collection) => format!("in collection {collection:?}"),
            None if matches!(needs, Needs::Anywhere(_)) => "in a collection".to_owned(),
            None => "in all collections".to_owned(),
        };
        let needed = match needs {
            Needs::One(permission) | Needs::Anywhere(permission) => {
                format!("the permission {:?}", permission.as_str())
            }
            Needs::Either(first, second) => {
                format!("the permission {:?} or {:?}", first.as_str(), second.as_str())
            }
            Needs::Sight | Needs::Login => "a permission".to_owned(),
        };
        let detail = format!("{name:?} may not use {operation}: it needs {needed} {place}");
        let error = Error::new(Code::PermissionDenied, detail);
        if self.is_judged_again {
            return Err(error);
        }
        let event = self.event(operation, collection, Outcome::Refused);
        match self.audit.note_once(&Event { detail: Some(error.detail()), ..event }) {
            Ok(_) => Err(error),
            Err(unwritten) => Err(error.note(unwritten.detail())),
        }
    }

    /// Records the start of an operation, runs it, and records how it has ended.
    pub fn recorded<T>(
        &self,
        operation: &str,
        object: Option<&str>,
        act: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.recorded_on(operation, object, Part::default(), act)
    }

    /// [`AccessGuard::run_audited`] for an operation on a part of a collection, which its events name.
    pub fn recorded_on<T>(
        &self,
        operation: &str,
        object: Option<&str>,
        part: Part<'_>,
        act: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.record_start(operation, object, part)?;
        self.record_end(operation, object, part, act())
    }

    /// Records that an operation is about to run.
    pub fn record_start(
        &self,
        operation: &str,
        object: Option<&str>,
        Part { index, hold }: Part<'_>,
    ) -> Result<()> {
        self.audit.check_user(&self.principal.name)?;
        let begun = Event { index, hold, ..self.event(operation, object, Outcome::Begun) };
        // If an equal operation has failed within the last minute, its event names this one, too. Then only a success
        // is recorded, so that a client that repeats a failing call does not fill the log.
        if self.audit.has_failed(&begun) { Ok(()) } else { self.audit.note(&begun) }
    }

    /// Records the result of an operation, and returns it.
    pub fn record_end<T>(
        &self,
        operation: &str,
        object: Option<&str>,
        Part { index, hold }: Part<'_>,
        result: Result<T>,
    ) -> Result<T> {
        let event = |outcome| Event { index, hold, ..self.event(operation, object, outcome) };
        let error = match result {
            Ok(done) => return self.audit.note_done(&event(Outcome::Done)).map(|()| done),
            Err(error) => error,
        };
        let detail = match object.and_then(|name| self.audit.has_personal_keys(name)) {
            // The detail can contain a personal key.
            Some(true) => error.code().as_str(),
            Some(false) | None => error.detail(),
        };
        match self.audit.note_once(&Event { detail: Some(detail), ..event(Outcome::Failed) }) {
            Ok(_) => Err(error),
            Err(unwritten) => Err(error.note(unwritten.detail())),
        }
    }

    /// Whether the caller may know the documents of the collection `name`.
    pub fn may_see_documents(&self, name: &str) -> bool {
        let may = |permission| self.principal.may(permission, name);
        may(Permission::Read) || may(Permission::Follow)
    }

    /// Fails unless [`AccessGuard::may_see_documents`]. An operation needs this if its proofs list documents, because
    /// `prove` alone only opens records whose keys the caller knows.
    pub fn check_listing(&self, operation: &str, name: &str) -> Result<()> {
        match self.may_see_documents(name) {
            true => Ok(()),
            false => self.check(operation, Needs::One(Permission::Read), Some(name)),
        }
    }

    /// Removes keys and values of stored records from the error of a write, unless the caller may read them.
    pub fn without_data(&self, name: &str, error: Error) -> Error {
        let detail = match error.code() {
            _ if self.may_see_documents(name) => return error,
            Code::DuplicateKey => "the key, or a value of a unique index, exists already",
            Code::Conflict => {
                "another call has changed records, the schema or an index on which this one depends"
            }
            _ => return error,
        };
        error.reduced_to(detail)
    }
}
