//! Records logins and refused logins in the audit log.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use blockdb::unstable::access::{AuditEvent, AuditOutcome, Principal};
use blockdb::{Code, Error, Result};
use tokio::time::Instant;

use super::{Authenticator, audit_panic_error};
use crate::tasks::spawn_blocking;

/// After this time without requests, the next request of a client is a new login.
const SESSION_IDLE_MAX: Duration = Duration::from_secs(3600);
/// After a failure, the login is recorded with a later request.
const AUDIT_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Number of clients whose last request is remembered.
const CLIENTS_MAX: usize = 10_000;

/// The last request of each client, by user and address.
#[derive(Debug, Default)]
pub struct LoginSessions(Mutex<HashMap<String, Session>>);

/// The login of one client, guarded by the mutex of `LoginSessions`.
#[derive(Clone, Copy, Debug)]
struct Session {
    /// The time of the client's last request.
    last_seen: Instant,
    /// When the login could not be recorded.
    audit_failed_at: Option<Instant>,
}

impl Session {
    fn is_active(&self) -> bool {
        self.last_seen.elapsed() < SESSION_IDLE_MAX
            && self.audit_failed_at.is_none_or(|failed_at| failed_at.elapsed() < AUDIT_RETRY_DELAY)
    }
}

impl LoginSessions {
    /// Remembers a request. Returns whether it is a new login.
    fn record_request(&self, client: &str) -> bool {
        let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let last_seen = Instant::now();
        if let Some(session) = sessions.get_mut(client).filter(|session| session.is_active()) {
            session.last_seen = last_seen;
            return false;
        }
        if sessions.len() >= CLIENTS_MAX {
            sessions.retain(|_, session| session.is_active());
        }
        if sessions.len() >= CLIENTS_MAX {
            sessions.clear();
        }
        sessions.insert(client.to_owned(), Session { last_seen, audit_failed_at: None });
        true
    }

    /// Lets a later request record the login.
    fn mark_unrecorded(&self, client: &str) {
        let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(session) = sessions.get_mut(client) {
            session.audit_failed_at = Some(Instant::now());
        }
    }
}

impl Authenticator {
    /// Records a refused login, and logs it. Returns the error for the client. `token` is absent if the client has
    /// sent none.
    pub(super) async fn refuse_login(
        self: &Arc<Self>,
        token: Option<String>,
        client_address: Option<String>,
        error: Error,
    ) -> Error {
        let authenticator = self.clone();
        let audit_task = spawn_blocking(move || {
            let user = token.and_then(|token| authenticator.registry.token_name(&token));
            authenticator.audit_refusal(user.as_deref(), "login", client_address.as_deref(), error)
        });
        audit_task.await.unwrap_or_else(|_| audit_panic_error())
    }

    /// Records the refusal of a client without a valid token, and logs it. Blocks. Returns the error for the client.
    pub(super) fn audit_refusal(
        &self,
        user: Option<&str>,
        operation: &str,
        from: Option<&str>,
        error: Error,
    ) -> Error {
        let event = AuditEvent::new(user, operation, AuditOutcome::Refused);
        let detail = Some(error.detail());
        match self.audit.record_deduplicated(&AuditEvent { client_address: from, detail, ..event })
        {
            Ok(true) => {
                tracing::warn!(user, operation, from, detail, "a client was refused");
                error
            }
            // The audit log gets the number of repetitions after a minute.
            Ok(false) => error,
            Err(audit_error) => error.note(audit_error.detail()),
        }
    }

    /// Records the first request of a session. With `is_forwardable`, the first request fails with `not_leader`: it
    /// is then sent to the leader of the cluster, which records the login.
    pub(super) async fn audit_login(
        self: &Arc<Self>,
        principal: &Arc<Principal>,
        client_address: Option<String>,
        is_forwardable: bool,
    ) -> Result<()> {
        let client =
            format!("{} {}", principal.name, client_address.as_deref().unwrap_or_default());
        if !self.logins.record_request(&client) {
            return Ok(());
        }
        if is_forwardable {
            return Err(Error::new(Code::NotLeader, "the leader records logins"));
        }
        let authenticator = self.clone();
        let principal = principal.clone();
        let audit_task = spawn_blocking(move || {
            let event = AuditEvent::new(Some(&principal.name), "login", AuditOutcome::Done);
            let tenant = principal.tenant.as_ref().map(|tenant| tenant.name.as_str());
            authenticator.audit.record(&AuditEvent {
                client_address: client_address.as_deref(),
                tenant,
                ..event
            })
        });
        // When the disk is full, or without a leader, reads continue. Administrative operations are refused then.
        if let Err(error) = audit_task.await.unwrap_or_else(|_| Err(audit_panic_error())) {
            self.logins.mark_unrecorded(&client);
            tracing::error!(%error, "a login was not recorded; a later request is");
        }
        Ok(())
    }
}
