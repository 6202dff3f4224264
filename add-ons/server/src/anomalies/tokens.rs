//! The tokens whose activity or silence is expected: new ones, and those that were revoked or have expired.

use std::collections::BTreeSet;

use blockdb::unstable::access::{AccessRequest, AccessResult};
use blockdb::{Result, Timestamp};
use blockdb_server::context::ServerContext;
use blockdb_unusual::{ActivitySubject, LEARNING_DAYS};

/// The names of the recent tokens, and of the invalid ones.
#[derive(Debug)]
pub struct TokenStates {
    /// The tokens that are younger than the days of learning. `None` if the tokens cannot be listed.
    recent: Option<BTreeSet<String>>,
    /// The tokens that were revoked or have expired.
    invalid: BTreeSet<String>,
}

impl TokenStates {
    pub fn load(server: &ServerContext, now_s: i64) -> Self {
        TokenStates::list(server, now_s).unwrap_or_else(|error| {
            tracing::warn!(%error, "the tokens cannot be listed; revoked ones are still watched");
            TokenStates { recent: None, invalid: BTreeSet::new() }
        })
    }

    fn list(server: &ServerContext, now_s: i64) -> Result<Self> {
        let (mut recent, mut invalid) = (BTreeSet::new(), BTreeSet::new());
        let recent_since = Timestamp::from_micros((now_s - LEARNING_DAYS * 24 * 3600) * 1_000_000);
        if let AccessResult::Tokens(tokens) =
            server.app.db.manage_access(&AccessRequest::Tokens {})?
        {
            for token in tokens {
                if token.state != "valid" {
                    invalid.insert(token.name);
                } else if Timestamp::parse(&token.created_at)? > recent_since {
                    recent.insert(token.name);
                }
            }
        }
        Ok(TokenStates { recent: Some(recent), invalid })
    }

    /// Whether `subject` is a token that has existed for the days of learning, or a user of an identity provider.
    pub fn is_established(&self, subject: &ActivitySubject) -> bool {
        let ActivitySubject::Token(name) = subject else { return false };
        self.recent.as_ref().is_some_and(|recent| !recent.contains(name))
    }

    pub fn is_invalid(&self, name: &str) -> bool {
        self.invalid.contains(name)
    }
}
