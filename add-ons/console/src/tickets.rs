//! Access to the console of a folder. Every user of a machine can connect to a loopback port, so requests need a
//! token. Browsers keep addresses in their history, so an address contains only a *ticket*, which is exchanged for the
//! token once.

use std::sync::{Arc, Mutex, PoisonError};

use blockdb::proof::hash_leaf;
use blockdb::unstable::system::Random;
use blockdb::unstable::text::hex;

/// The token of one run of `blockdb ui`, and the one ticket that is valid.
pub struct Tickets {
    /// Draws the next ticket after each exchange.
    random: Arc<dyn Random>,
    /// The secret that each request needs. It never changes.
    token: String,
    /// Compared and replaced under one lock, so that a ticket works only once.
    ticket: Mutex<String>,
}

impl Tickets {
    /// Draws the token and the first ticket.
    pub fn new(random: Arc<dyn Random>) -> Tickets {
        Tickets {
            token: random_secret(&*random),
            ticket: Mutex::new(random_secret(&*random)),
            random,
        }
    }

    /// The ticket that is valid now.
    pub fn ticket(&self) -> String {
        self.ticket.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the token if `candidate` is the valid ticket, and replaces this ticket by a new one.
    pub fn exchange(&self, candidate: &str) -> Option<&str> {
        let mut ticket = self.ticket.lock().unwrap_or_else(PoisonError::into_inner);
        matches_secret(candidate, &ticket).then(|| {
            *ticket = random_secret(&*self.random);
            self.token.as_str()
        })
    }

    /// Whether `candidate` is the token.
    pub fn is_valid_token(&self, candidate: &str) -> bool {
        matches_secret(candidate, &self.token)
    }
}

fn random_secret(random: &dyn Random) -> String {
    let mut bytes = [0; 32];
    // These bytes also differ between two machines that were restored from the same snapshot.
    random.fill_snapshot_safe(&mut bytes);
    hex(&bytes)
}

/// Compares hashes, so that the duration does not show how many characters of a guess are right.
fn matches_secret(candidate: &str, secret: &str) -> bool {
    hash_leaf(candidate.as_bytes()) == hash_leaf(secret.as_bytes())
}

#[cfg(test)]
mod tests {
    use blockdb::internals::host::Host;

    use super::*;

    #[test]
    fn a_ticket_works_once_and_is_not_a_token() {
        let tickets = Tickets::new(Host::real().random);
        let first = tickets.ticket();
        assert!(!tickets.is_valid_token(&first) && !tickets.is_valid_token(""));
        assert_eq!(tickets.exchange(""), None);
        assert_eq!(tickets.ticket(), first, "a wrong guess must not lock the user out");

        let token = tickets.exchange(&first).unwrap();
        assert!(tickets.is_valid_token(token));
        assert_eq!((tickets.exchange(&first), tickets.exchange(token)), (None, None));
        assert_eq!(tickets.exchange(&tickets.ticket()), Some(token));
    }
}
