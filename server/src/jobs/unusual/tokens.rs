//! The tokens whose activity or silence is expected: new ones, and those that were revoked or have expired.

use std::collections::BTreeSet;

use blockdb::hosting::access::{AccessRequest, Answer};
use blockdb::{Result, Timestamp};
use blockdb_unusual::{LEARNING_DAYS, Subject};

use crate::running::Running;

/// The names of the recent tokens, and of the invalid ones.
#[derive(Debug)]
pub struct Tokens {
    /// The tokens that are younger than the days of learning. `None` if the tokens cannot be listed.
    new: Option<BTreeSet<String>>,
    /// The tokens that were revoked or have expired.
    ended: BTreeSet<String>,
}

impl Tokens {
    pub fn of(running: &Running, now_s: i64) -> Self {
        Tokens::list(running, now_s).unwrap_or_else(|error| {
            tracing::warn!(%error, "the tokens cannot be listed; revoked ones are still watched");
            Tokens { new: None, ended: BTreeSet::new() }
        })
    }

    fn list(running: &Running, now_s: i64) -> Result<Self> {
        let (mut new, mut ended) = (BTreeSet::new(), BTreeSet::new());
        let old = Timestamp::from_micros((now_s - LEARNING_DAYS * 24 * 3600) * 1_000_000);
        if let Answer::Tokens(tokens) = running.app.db.manage_access(&AccessRequest::Tokens {})? {
            for token in tokens {
                if token.state != "valid" {
                    ended.insert(token.name);
                } else if Timestamp::parse(&token.created_at)? > old {
                    new.insert(token.name);
                }
            }
        }
        Ok(Tokens { new: Some(new), ended })
    }

    /// Whether `subject` is a token that has existed for the days of learning, or a user of an identity provider.
    pub fn is_old(&self, subject: &Subject) -> bool {
        let Subject::Token(name) = subject else { return false };
        self.new.as_ref().is_some_and(|new| !new.contains(name))
    }

    pub fn has_ended(&self, name: &str) -> bool {
        self.ended.contains(name)
    }
}
