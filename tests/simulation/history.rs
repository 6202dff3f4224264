//! The states that a crash may leave: everything that is certainly on disk, then a prefix of the later acknowledged
//! effects (none in mode `sync`), then possibly one call that was never acknowledged.

use blockdb::{BlockInfo, Durability};

use super::model::{DatabaseModel, ModelEffect};

/// The acknowledged effects and the calls in doubt.
#[derive(Clone, Debug, Default)]
pub struct AckHistory {
    /// The state that survives every crash.
    pub durable: DatabaseModel,
    /// Acknowledged effects that may not be on disk yet, in commit order. Only the modes `interval` and `none` have
    /// any.
    pub unsynced: Vec<ModelEffect>,
    /// Calls since the last acknowledged one that had no response or returned an error. At most one of them may have
    /// taken effect, and of that one possibly only a prefix of its log entries.
    pub in_doubt_calls: Vec<Vec<ModelEffect>>,
    /// The state before the last acknowledged log entry.
    pub state_before_last_entry: DatabaseModel,
    /// Whether the database was ever opened. Before that it may not exist.
    pub was_ever_opened: bool,
    /// The numbers of the master keys that may open the database. There are two while a change of the key has no
    /// response, and none if the process has no master key.
    pub master_key_numbers: Vec<u8>,
    /// Whether the encryption of all files was acknowledged.
    pub is_encrypted: bool,
    /// Whether the master key may have changed since then. Files of the earlier key are then left for the next encryption.
    pub has_master_key_changed: bool,
}

impl AckHistory {
    /// Records an acknowledged change.
    pub fn acknowledge(&mut self, effects: &[ModelEffect], durability: Durability) {
        self.in_doubt_calls.clear();
        let earlier = effects.split_last().map_or(&[][..], |(_, earlier)| earlier);
        self.state_before_last_entry = self.visible_state().with_effects(earlier);
        match durability {
            Durability::Sync => effects.iter().for_each(|effect| self.durable.apply(effect)),
            _ => self.unsynced.extend_from_slice(effects),
        }
    }

    /// Records that everything acknowledged is on disk.
    pub fn mark_durable(&mut self) {
        for effect in self.unsynced.drain(..) {
            self.durable.apply(&effect);
        }
    }

    /// Records that everything acknowledged up to the last change of `name` is on disk.
    pub fn mark_durable_through_last_change_of(&mut self, name: &str) {
        let last = self.unsynced.iter().rposition(|effect| effect.affects(name));
        for effect in self.unsynced.drain(..last.map_or(0, |index| index + 1)) {
            self.durable.apply(&effect);
        }
    }

    /// Records blocks of `name` that a call returned. They are on disk and never change.
    pub fn record_blocks(&mut self, name: &str, blocks: &[BlockInfo]) {
        if self.durable.collections.contains_key(name) {
            self.durable.collection_mut(name).returned_blocks = blocks.to_vec();
        }
    }

    /// Returns the history of a machine that was started again after a crash, and had the state `recovered`.
    pub fn after_crash(&self, recovered: DatabaseModel) -> AckHistory {
        let master_key_numbers = self.master_key_numbers.clone();
        let is_encrypted = self.is_encrypted;
        AckHistory {
            durable: recovered,
            was_ever_opened: true,
            master_key_numbers,
            is_encrypted,
            has_master_key_changed: self.has_master_key_changed,
            ..AckHistory::default()
        }
    }

    /// Returns the state that readers of the running process must see.
    pub fn visible_state(&self) -> DatabaseModel {
        self.durable.with_effects(&self.unsynced)
    }

    /// Returns every state that a crash may leave, the most probable first: all acknowledged effects, then these with a
    /// call in doubt, then these without some effects that were not on disk.
    pub fn allowed_states(&self) -> impl Iterator<Item = DatabaseModel> + '_ {
        let acknowledged = self.visible_state();
        let with_in_doubt = self
            .in_doubt_calls
            .iter()
            .flat_map(|effects| (1..=effects.len()).map(move |count| &effects[..count]));
        let with_in_doubt: Vec<DatabaseModel> =
            with_in_doubt.map(|effects| acknowledged.with_effects(effects)).collect();
        let with_losses = (0..self.unsynced.len())
            .rev()
            .map(|count| self.durable.with_effects(&self.unsynced[..count]));
        std::iter::once(acknowledged).chain(with_in_doubt).chain(with_losses)
    }
}
