//! Master keys and encryption of a session. Its `history` has the acknowledged effects, with which each
//! recovered state is compared. `master_key_numbers` lists the numbers of the keys that may open the database.

use blockdb::Db;

use super::{SimSession, StepOutcome, to_outcome};
use crate::simulation::master_key;

impl SimSession {
    /// Closes the database, and opens it again with a master key.
    pub(super) fn reopen_with_key(
        &mut self,
        db: Db,
        master_key_number: u8,
    ) -> Result<StepOutcome, String> {
        self.history.master_key_numbers = vec![master_key_number];
        self.publish_history_to_recorder();
        self.reopen(db)
    }

    /// Encrypts all files.
    pub(super) fn encrypt(&mut self, db: &Db) -> Result<StepOutcome, String> {
        let status = match db.database().encryptor().encrypt(&mut |_| {}) {
            Ok(status) => status,
            Err(error) => return Ok(StepOutcome::Failed(error)),
        };
        if !status.is_encrypted || status.files_left > 0 {
            return Err(format!("the encryption ended with {status:?}"));
        }
        self.history.is_encrypted = true;
        self.history.has_master_key_changed = false;
        Ok(StepOutcome::Done)
    }

    /// Changes the master key. Until the response arrives, the earlier or the new one opens the database.
    pub(super) fn change_key(&mut self, db: &Db, master_key_number: u8) -> StepOutcome {
        // A fault may have ended the encryption before it had any effect. An operator would then repeat it.
        if db.database().encryptor().status().is_ok_and(|status| !status.is_encrypted)
            && let Err(error) = db.database().encryptor().encrypt(&mut |_| {})
        {
            return StepOutcome::Failed(error);
        }
        self.history.master_key_numbers.push(master_key_number);
        self.history.has_master_key_changed = true;
        self.publish_history_to_recorder();
        let result =
            db.database().encryptor().rotate_master_key(master_key(master_key_number)).map(drop);
        if result.is_ok() {
            self.history.master_key_numbers = vec![master_key_number];
        }
        to_outcome(result)
    }
}
