//! Records logins and refused logins in the audit log.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use blockdb::hosting::access::{Event, Outcome, Principal};
use blockdb::{Code, Error, Result};
use tokio::time::Instant;

use super::{Access, panicked};
use crate::tasks::spawn_blocking;

/// After this time without requests, the next request of a client is a new login.
const SESSION: Duration = Duration::from_secs(3600);
/// After a failure, the login is recorded with a later request.
const AGAIN: Duration = Duration::from_secs(60);
/// Number of clients whose last request is remembered.
const CLIENTS_MAX: usize = 10_000;

/// The last request of each client, by user and address.
#[derive(Debug, Default)]
pub struct Logins(Mutex<HashMap<String, Session>>);

/// The login of one client, guarded by the mutex of `Logins`.
#[derive(Clone, Copy, Debug)]
struct Session {
    /// The time of the client's last request.
    seen: Instant,
    /// When the login could not be recorded.
    failed: Option<Instant>,
}

impl Session {
    fn is_open(&self) -> bool {
        self.seen.elapsed() < SESSION && self.failed.is_none_or(|failed| failed.elapsed() < AGAIN)
    }
}

impl Logins {
    /// Remembers a request. Returns whether it is a new login.
    fn begin(&self, client: &str) -> bool {
        let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = Instant::now();
        if let Some(session) = sessions.get_mut(client).filter(|session| session.is_open()) {
            session.seen = seen;
            return false;
        }
        if sessions.len() >= CLIENTS_MAX {
            sessions.retain(|_, session| session.is_open());
        }
        if sessions.len() >= CLIENTS_MAX {
            sessions.clear();
        }
        sessions.insert(client.to_owned(), Session { seen, failed: None });
        true
    }

    /// Lets a later request record the login.
    fn fail(&self, client: &str) {
        let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(session) = sessions.get_mut(client) {
            session.failed = Some(Instant::now());
        }
    }
}

impl Access {
    /// Records a refused login, and logs it. Returns the error for the client. `token` is absent if the client has
    /// sent none.
    pub(super) async fn refuse_login(
        self: &Arc<Self>,
        token: Option<String>,
        from: Option<String>,
        error: Error,
    ) -> Error {
        let access = self.clone();
        let noted = spawn_blocking(move || {
            let user = token.and_then(|token| access.registry.name_of(&token));
            access.note_refused(user.as_deref(), "login", from.as_deref(), error)
        });
        noted.await.unwrap_or_else(|_| panicked())
    }

    /// Records the refusal of a client without a valid token, and logs it. Blocks. Returns the error for the client.
    pub(super) fn note_refused(
        &self,
        user: Option<&str>,
        operation: &str,
        from: Option<&str>,
        error: Error,
    ) -> Error {
        let event = Event::new(user, operation, Outcome::Refused);
        let detail = Some(error.detail());
        match self.audit.note_once(&Event { from, detail, ..event }) {
            Ok(true) => {
                tracing::warn!(user, operation, from, detail, "a client was refused");
                error
            }
            // The audit log gets the number of repetitions after a minute.
            Ok(false) => error,
            Err(unwritten) => error.note(unwritten.detail()),
        }
    }

    /// Records the first request of a session. With `is_judged_again`, the first request fails with `not_leader`: it
    /// is then sent to the leader of the cluster, which records the login.
    pub(super) async fn note_login(
        self: &Arc<Self>,
        principal: &Arc<Principal>,
        from: Option<String>,
        is_judged_again: bool,
    ) -> Result<()> {
        let client = format!("{} {}", principal.name, from.as_deref().unwrap_or_default());
        if !self.logins.begin(&client) {
            return Ok(());
        }
        if is_judged_again {
            return Err(Error::new(Code::NotLeader, "the leader records logins"));
        }
        let access = self.clone();
        let principal = principal.clone();
        let noted = spawn_blocking(move || {
            let event = Event::new(Some(&principal.name), "login", Outcome::Done);
            let tenant = principal.tenant.as_ref().map(|tenant| tenant.name.as_str());
            access.audit.note(&Event { from: from.as_deref(), tenant, ..event })
        });
        // When the disk is full, or without a leader, reads continue. Administrative operations are refused then.
        if let Err(error) = noted.await.unwrap_or_else(|_| Err(panicked())) {
            self.logins.fail(&client);
            tracing::error!(%error, "a login was not recorded; a later request is");
        }
        Ok(())
    }
}
