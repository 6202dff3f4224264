//! Master keys and encryption of a session.

use blockdb::Db;

use super::{Outcome, Session, internal};
use crate::simulation::master_key;

impl Session {
    /// Closes the database, and opens it again with a master key.
    pub(super) fn give_key(&mut self, db: Db, master: u8) -> Result<Outcome, String> {
        self.history.masters = vec![master];
        self.publish();
        self.reopen(db)
    }

    /// Encrypts all files.
    pub(super) fn encrypt(&mut self, db: &Db) -> Result<Outcome, String> {
        let status = match db.database().encryptor().encrypt(&mut |_| {}) {
            Ok(status) => status,
            Err(error) => return Ok(Outcome::Failed(error)),
        };
        if !status.is_encrypted || status.files_left > 0 {
            return Err(format!("the encryption ended with {status:?}"));
        }
        self.history.is_encrypted = true;
        self.history.has_earlier_keys = false;
        Ok(Outcome::Done)
    }

    /// Changes the master key. Until the response arrives, the earlier or the new one opens the database.
    pub(super) fn change_key(&mut self, db: &Db, master: u8) -> Outcome {
        // A fault may have ended the encryption before it had any effect. An operator would then repeat it.
        if db.database().encryptor().status().is_ok_and(|status| !status.is_encrypted)
            && let Err(error) = db.database().encryptor().encrypt(&mut |_| {})
        {
            return Outcome::Failed(error);
        }
        self.history.masters.push(master);
        self.history.has_earlier_keys = true;
        self.publish();
        let changed = db.database().encryptor().rotate_master_key(master_key(master)).map(drop);
        if changed.is_ok() {
            self.history.masters = vec![master];
        }
        internal(changed)
    }
}
