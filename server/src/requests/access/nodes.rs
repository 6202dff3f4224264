//! Admits new nodes to the cluster. A node gets all documents and the signing keys. So it needs a certificate, or the
//! token of an administrator if the nodes have no certificates.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::HeaderMap;
use blockdb::hosting::access::{Event, Needs, Outcome, Permission};
use blockdb::{Error, Result};

use super::{Access, panicked, token_of, unauthenticated};
use crate::tasks::spawn_blocking;

/// The operation in the audit log.
const JOIN: &str = "join_node";

impl Access {
    /// Checks a request to join, which the leader records. `has_certificate` means that the connection has proven that
    /// the sender is a node. Without authentication every client can read everything, so every node can join.
    pub async fn admit_node(
        self: &Arc<Self>,
        headers: &HeaderMap,
        from: IpAddr,
        has_certificate: bool,
    ) -> Result<()> {
        let token = token_of(headers).map(|token| token.map(str::to_owned));
        let access = self.clone();
        let judged = spawn_blocking(move || match access.is_required() {
            true => access.judge_node(token, from.to_string(), has_certificate),
            false => Ok(()),
        });
        judged.await.map_err(|_| panicked())?
    }

    fn judge_node(
        &self,
        token: Result<Option<String>>,
        from: String,
        has_certificate: bool,
    ) -> Result<()> {
        let leads = self.db.database().leads();
        if has_certificate {
            let event = Event::new(None, JOIN, Outcome::Begun);
            let event = Event { from: Some(&from), ..event };
            return if leads { self.audit.note(&event) } else { Ok(()) };
        }
        let missing = || {
            unauthenticated(
                "a new node needs the token of an administrator, because the nodes of this cluster have no certificates: \
                 set BLOCKDB_TOKEN, or use --token-file",
            )
        };
        let given = token.as_ref().ok().cloned().flatten();
        let found = token.and_then(|token| self.authenticate(&token.ok_or_else(missing)?));
        let principal = found.map_err(|error: Error| {
            let user = given.and_then(|token| self.registry.name_of(&token));
            self.note_refused(user.as_deref(), JOIN, Some(&from), error)
        })?;
        let guard = self.guard(principal, Some(from), false);
        guard.check(JOIN, Needs::One(Permission::Grant), None)?;
        if leads { guard.record_start(JOIN, None, Default::default()) } else { Ok(()) }
    }
}
