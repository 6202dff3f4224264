//! Checks every operation of one caller against its rights, and records administrative ones in the audit log.

use std::sync::Arc;

use super::audit::{AuditEvent, AuditLog, AuditOutcome};
use super::pattern::Pattern;
use super::permission::{Needs, Permission};
use super::principal::Principal;
use super::registry::AccessRegistry;
use crate::error::{Code, Error, Result};
use crate::limits::COLLECTION_NAME_BYTES_MAX;

/// The rights of one caller during a request.
#[derive(Clone, Debug)]
pub struct AccessGuard {
    /// The caller, as it was when the request began.
    pub principal: Arc<Principal>,
    /// The tokens and roles.
    pub registry: Arc<AccessRegistry>,
    /// The address of the client.
    pub client_address: Option<Arc<str>>,
    /// The audit log.
    pub audit: Arc<AuditLog>,
    /// Collections whose reads are recorded too.
    pub audited_reads: Arc<[Pattern]>,
    /// Whether the leader of the cluster checks a refused request again. The leader then records the refusal.
    pub is_rechecked_by_leader: bool,
}

/// The part of a collection that an operation changes.
#[derive(Clone, Copy, Debug, Default)]
pub struct AuditTarget<'a> {
    /// The name of an index.
    pub index: Option<&'a str>,
    /// The name of a legal hold.
    pub hold: Option<&'a str>,
}

impl AccessGuard {
    fn event<'a>(
        &'a self,
        operation: &'a str,
        object: Option<&'a str>,
        outcome: AuditOutcome,
    ) -> AuditEvent<'a> {
        let Principal { name, tenant, .. } = &*self.principal;
        let tenant = tenant.as_ref().map(|tenant| tenant.name.as_str());
        let from = self.client_address.as_deref();
        AuditEvent { object, from, tenant, ..AuditEvent::new(Some(name), operation, outcome) }
    }

    /// Returns the caller with its current rights. Fails with `unauthenticated` if its token has expired or was
    /// revoked.
    pub fn current_principal(&self) -> Result<Arc<Principal>> {
        self.registry.refresh(&self.principal)
    }

    /// Records a read of all collections whose names begin with `prefix`, if reads of any of them are audited.
    pub fn audit_prefix_read(&self, operation: &str, prefix: &str) -> Result<()> {
        let prefix_pattern = Pattern::parse(&format!("{prefix}*"))?;
        match self.audited_reads.iter().any(|pattern| pattern.and(&prefix_pattern).is_some()) {
            true => self.audit.record(&self.event(operation, Some(prefix), AuditOutcome::Begun)),
            false => Ok(()),
        }
    }

    /// Fails with `permission_denied` if the caller has no right to an operation. The error does not reveal whether
    /// the collection exists.
    pub fn check(
        &self,
        operation: &str,
        requirement: Needs,
        collection: Option<&str>,
    ) -> Result<()> {
        self.check_key(operation, requirement, collection, None)
    }

    /// Like [`AccessGuard::check`], for an operation on one record.
    pub fn check_key(
        &self,
        operation: &str,
        requirement: Needs,
        collection: Option<&str>,
        key: Option<&str>,
    ) -> Result<()> {
        if let Some(length) = collection.map(str::len).filter(|it| *it > COLLECTION_NAME_BYTES_MAX)
        {
            return Err(Error::invalid(format!(
                "the name of the collection has {length} bytes, the limit is {COLLECTION_NAME_BYTES_MAX}"
            )));
        }
        self.audit.check_not_throttled(&self.principal.name)?;
        if self.current_principal()?.satisfies(requirement, collection) {
            let is_audited =
                |name: &str| self.audited_reads.iter().any(|pattern| pattern.covers(name));
            let is_read = matches!(
                requirement,
                Needs::One(Permission::Read | Permission::Follow | Permission::Prove)
            );
            if is_read && collection.is_some_and(is_audited) {
                let event = self.event(operation, collection, AuditOutcome::Begun);
                // A collection that was dropped, or is not known here yet, can have personal keys.
                let may_log_key = |name| self.audit.has_personal_keys(name) == Some(false);
                let key = key.filter(|_| collection.is_none_or(may_log_key));
                self.audit.record(&AuditEvent { key, ..event })?;
            }
            return Ok(());
        }
        let name = &self.principal.name;
        let scope = match collection {
            Some(collection) => format!("in collection {collection:?}"),
            None if matches!(requirement, Needs::Anywhere(_)) => "in a collection".to_owned(),
            None => "in all collections".to_owned(),
        };
        let needed = match requirement {
            Needs::One(permission) | Needs::Anywhere(permission) => {
                format!("the permission {:?}", permission.as_str())
            }
            Needs::Either(first, second) => {
                format!("the permission {:?} or {:?}", first.as_str(), second.as_str())
            }
            Needs::Sight | Needs::Login => "a permission".to_owned(),
        };
        let detail = format!("{name:?} may not use {operation}: it needs {needed} {scope}");
        let error = Error::new(Code::PermissionDenied, detail);
        if self.is_rechecked_by_leader {
            return Err(error);
        }
        let event = self.event(operation, collection, AuditOutcome::Refused);
        match self.audit.record_deduplicated(&AuditEvent { detail: Some(error.detail()), ..event })
        {
            Ok(_) => Err(error),
            Err(audit_error) => Err(error.note(audit_error.detail())),
        }
    }

    /// Records the start of an operation, runs it, and records how it has ended.
    pub fn run_audited<T>(
        &self,
        operation: &str,
        object: Option<&str>,
        run: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.run_audited_on(operation, object, AuditTarget::default(), run)
    }

    /// [`AccessGuard::run_audited`] for an operation on a part of a collection, which its events name.
    pub fn run_audited_on<T>(
        &self,
        operation: &str,
        object: Option<&str>,
        target: AuditTarget<'_>,
        run: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.record_start(operation, object, target)?;
        self.record_end(operation, object, target, run())
    }

    /// Records that an operation is about to run.
    pub fn record_start(
        &self,
        operation: &str,
        object: Option<&str>,
        AuditTarget { index, hold }: AuditTarget<'_>,
    ) -> Result<()> {
        self.audit.check_not_throttled(&self.principal.name)?;
        let start_event =
            AuditEvent { index, hold, ..self.event(operation, object, AuditOutcome::Begun) };
        // If an equal operation has failed within the last minute, its event names this one, too. Then only a success
        // is recorded, so that a client that repeats a failing call does not fill the log.
        if self.audit.has_failed_recently(&start_event) {
            Ok(())
        } else {
            self.audit.record(&start_event)
        }
    }

    /// Records the result of an operation, and returns it.
    pub fn record_end<T>(
        &self,
        operation: &str,
        object: Option<&str>,
        AuditTarget { index, hold }: AuditTarget<'_>,
        result: Result<T>,
    ) -> Result<T> {
        let event = |outcome| AuditEvent { index, hold, ..self.event(operation, object, outcome) };
        let error = match result {
            Ok(value) => {
                return self.audit.record_success(&event(AuditOutcome::Done)).map(|()| value);
            }
            Err(error) => error,
        };
        let detail = match object.and_then(|name| self.audit.has_personal_keys(name)) {
            // The detail can contain a personal key.
            Some(true) => error.code().as_str(),
            Some(false) | None => error.detail(),
        };
        match self.audit.record_deduplicated(&AuditEvent {
            detail: Some(detail),
            ..event(AuditOutcome::Failed)
        }) {
            Ok(_) => Err(error),
            Err(audit_error) => Err(error.note(audit_error.detail())),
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
    pub fn redact_error(&self, name: &str, error: Error) -> Error {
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
