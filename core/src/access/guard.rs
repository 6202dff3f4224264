//! Checks every operation of one caller against its rights, and records administrative ones in the audit log.

use std::sync::Arc;

use super::audit::{AuditEvent, AuditLog, AuditOutcome};
use super::pattern::CollectionPattern;
use super::permission::{AccessRequirement, Permission};
use super::principal::Principal;
use super::registry::AccessRegistry;
use crate::collection::name::is_reserved_name;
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
    pub audit_log: Arc<AuditLog>,
    /// Collections whose reads are recorded too.
    pub audited_read_patterns: Arc<[CollectionPattern]>,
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
    fn build_event<'a>(
        &'a self,
        operation: &'a str,
        object_name: Option<&'a str>,
        outcome: AuditOutcome,
    ) -> AuditEvent<'a> {
        let Principal { name, tenant, .. } = &*self.principal;
        let tenant = tenant.as_ref().map(|tenant| tenant.name.as_str());
        let client_address = self.client_address.as_deref();
        AuditEvent {
            object: object_name,
            client_address,
            tenant,
            ..AuditEvent::new(Some(name), operation, outcome)
        }
    }

    /// Returns the caller with its current rights. Fails with `unauthenticated` if its token has expired or was
    /// revoked.
    pub fn current_principal(&self) -> Result<Arc<Principal>> {
        self.registry.refresh_principal(&self.principal)
    }

    /// Records a download of the collection `name` as one event, if its reads are audited. Returns the guard for the
    /// many reads that make the file, which records none of them.
    pub fn begin_download(&self, operation: &str, name: &str) -> Result<AccessGuard> {
        let principal = self.current_principal()?;
        let may_read = [Permission::Read, Permission::Follow, Permission::Prove]
            .into_iter()
            .any(|permission| principal.has_permission(permission, name));
        if !may_read || !self.are_reads_audited(name) {
            return Ok(self.clone());
        }
        self.audit_log.record(&self.build_event(operation, Some(name), AuditOutcome::Begun))?;
        Ok(AccessGuard { audited_read_patterns: Arc::default(), ..self.clone() })
    }

    /// Whether each read of the collection `name` is recorded.
    pub fn are_reads_audited(&self, name: &str) -> bool {
        self.audited_read_patterns.iter().any(|pattern| pattern.matches_name(name))
    }

    /// Admits a read of all collections whose names begin with `prefix`, and records it if reads of any of them are
    /// audited. The database's own collections need the permission `audit`.
    pub fn check_prefix_read(&self, operation: &str, prefix: &str) -> Result<()> {
        if is_reserved_name(prefix) {
            return self.check(operation, AccessRequirement::Single(Permission::Audit), None);
        }
        let prefix_pattern = CollectionPattern::parse(&format!("{prefix}*"))?;
        if self
            .audited_read_patterns
            .iter()
            .any(|pattern| pattern.intersect(&prefix_pattern).is_some())
        {
            self.audit_log.record(&self.build_event(operation, Some(prefix), AuditOutcome::Begun))
        } else {
            Ok(())
        }
    }

    /// Fails with `permission_denied` if the caller has no right to an operation. The error does not reveal whether
    /// the collection exists.
    pub fn check(
        &self,
        operation: &str,
        requirement: AccessRequirement,
        collection: Option<&str>,
    ) -> Result<()> {
        self.check_key_access(operation, requirement, collection, None)
    }

    /// Like [`AccessGuard::check`], for an operation on one record.
    pub fn check_key_access(
        &self,
        operation: &str,
        requirement: AccessRequirement,
        collection: Option<&str>,
        key: Option<&str>,
    ) -> Result<()> {
        if let Some(length) = collection.map(str::len).filter(|it| *it > COLLECTION_NAME_BYTES_MAX)
        {
            return Err(Error::invalid(format!(
                "the name of the collection has {length} bytes, the limit is {COLLECTION_NAME_BYTES_MAX}"
            )));
        }
        self.audit_log.check_not_throttled(&self.principal.name)?;
        if self.current_principal()?.meets_requirement(requirement, collection) {
            let is_read = matches!(
                requirement,
                AccessRequirement::Single(
                    Permission::Read | Permission::Follow | Permission::Prove
                )
            );
            if is_read && collection.is_some_and(|name| self.are_reads_audited(name)) {
                let event = self.build_event(operation, collection, AuditOutcome::Begun);
                // A collection that was dropped, or is not known here yet, can have personal keys.
                let may_log_key = |name| self.audit_log.has_personal_keys(name) == Some(false);
                let key = key.filter(|_| collection.is_none_or(may_log_key));
                self.audit_log.record(&AuditEvent { key, ..event })?;
            }
            return Ok(());
        }
        let name = &self.principal.name;
        let scope = match collection {
            Some(collection) => format!("in collection {collection:?}"),
            None if matches!(requirement, AccessRequirement::InAnyCollection(_)) => {
                "in a collection".to_owned()
            }
            None => "in all collections".to_owned(),
        };
        let needed_permission = match requirement {
            AccessRequirement::Single(permission)
            | AccessRequirement::InAnyCollection(permission) => {
                format!("the permission {:?}", permission.as_str())
            }
            AccessRequirement::Either(first, second) => {
                format!("the permission {:?} or {:?}", first.as_str(), second.as_str())
            }
            AccessRequirement::AnyPermission | AccessRequirement::Authenticated => {
                "a permission".to_owned()
            }
        };
        let detail =
            format!("{name:?} may not use {operation}: it needs {needed_permission} {scope}");
        let error = Error::new(Code::PermissionDenied, detail);
        if self.is_rechecked_by_leader {
            return Err(error);
        }
        let event = self.build_event(operation, collection, AuditOutcome::Refused);
        match self
            .audit_log
            .record_deduplicated(&AuditEvent { detail: Some(error.detail()), ..event })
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
        self.audit_log.check_not_throttled(&self.principal.name)?;
        let start_event =
            AuditEvent { index, hold, ..self.build_event(operation, object, AuditOutcome::Begun) };
        // If an equal operation has failed within the last minute, its event names this one, too. Then only a success
        // is recorded, so that a client that repeats a failing call does not fill the log.
        if self.audit_log.has_failed_recently(&start_event) {
            Ok(())
        } else {
            self.audit_log.record(&start_event)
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
        let event =
            |outcome| AuditEvent { index, hold, ..self.build_event(operation, object, outcome) };
        let error = match result {
            Ok(value) => {
                return self.audit_log.record_success(&event(AuditOutcome::Done)).map(|()| value);
            }
            Err(error) => error,
        };
        let detail = match object.and_then(|name| self.audit_log.has_personal_keys(name)) {
            // The detail can contain a personal key.
            Some(true) => error.code().as_str(),
            Some(false) | None => error.detail(),
        };
        match self.audit_log.record_deduplicated(&AuditEvent {
            detail: Some(detail),
            ..event(AuditOutcome::Failed)
        }) {
            Ok(_) => Err(error),
            Err(audit_error) => Err(error.note(audit_error.detail())),
        }
    }

    /// Whether the caller may know the documents of the collection `name`.
    pub fn may_see_documents(&self, name: &str) -> bool {
        let has_permission = |permission| self.principal.has_permission(permission, name);
        has_permission(Permission::Read) || has_permission(Permission::Follow)
    }

    /// Fails unless [`AccessGuard::may_see_documents`]. An operation needs this if its proofs list documents, because
    /// `prove` alone only opens records whose keys the caller knows.
    pub fn check_may_see_documents(&self, operation: &str, name: &str) -> Result<()> {
        if self.may_see_documents(name) {
            Ok(())
        } else {
            self.check(operation, AccessRequirement::Single(Permission::Read), Some(name))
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
        error.with_redacted_detail(detail)
    }
}
