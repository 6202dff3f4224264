//! Admits new nodes to the cluster. A node gets all documents and the signing keys. So it needs a certificate, or the
//! token of an administrator if the nodes have no certificates.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::HeaderMap;
use blockdb::unstable::access::{AccessRequirement, AuditEvent, AuditOutcome, Permission};
use blockdb::{Error, Result};

use super::{Authenticator, audit_panic_error, bearer_token, unauthenticated_error};
use crate::tasks::spawn_blocking;

/// The operation in the audit log.
const JOIN_OPERATION: &str = "join_node";

impl Authenticator {
    /// Checks a request to join, which the leader records. `has_certificate` means that the connection has proven that
    /// the sender is a node. Without authentication every client can read everything, so every node can join.
    pub async fn admit_node(
        self: &Arc<Self>,
        headers: &HeaderMap,
        address: IpAddr,
        has_certificate: bool,
    ) -> Result<()> {
        let token = bearer_token(headers).map(|token| token.map(str::to_owned));
        let authenticator = self.clone();
        let task = spawn_blocking(move || match authenticator.is_required() {
            true => authenticator.authorize_node(token, address.to_string(), has_certificate),
            false => Ok(()),
        });
        task.await.map_err(|_| audit_panic_error())?
    }

    fn authorize_node(
        &self,
        token: Result<Option<String>>,
        address: String,
        has_certificate: bool,
    ) -> Result<()> {
        let is_leader = self.db.database().is_leader();
        if has_certificate {
            let event = AuditEvent::new(None, JOIN_OPERATION, AuditOutcome::Begun);
            let event = AuditEvent { client_address: Some(&address), ..event };
            return if is_leader { self.audit.record(&event) } else { Ok(()) };
        }
        let missing_token_error = || {
            unauthenticated_error(
                "a new node needs the token of an administrator, because the nodes of this cluster have no certificates: \
                 set BLOCKDB_TOKEN, or use --token-file",
            )
        };
        let presented_token = token.as_ref().ok().cloned().flatten();
        let authenticated =
            token.and_then(|token| self.authenticate(&token.ok_or_else(missing_token_error)?));
        let principal = authenticated.map_err(|error: Error| {
            let user = presented_token.and_then(|token| self.registry.token_name(&token));
            self.audit_refusal(user.as_deref(), JOIN_OPERATION, Some(&address), error)
        })?;
        // The guard checks the permissions of the principal, and writes to the audit log.
        let guard = self.new_guard(principal, Some(address), false);
        guard.check(JOIN_OPERATION, AccessRequirement::Single(Permission::Grant), None)?;
        if is_leader {
            guard.record_start(JOIN_OPERATION, None, Default::default())
        } else {
            Ok(())
        }
    }
}
