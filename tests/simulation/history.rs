//! The states that a crash may leave: everything that is certainly on disk, then a prefix of the later acknowledged
//! effects (none in mode `sync`), then possibly one call that was never acknowledged.

use blockdb::{BlockInfo, Durability};

use super::model::{Effect, Model};

/// The acknowledged effects and the calls in doubt.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The state that survives every crash.
    pub floor: Model,
    /// Acknowledged effects that may not be on disk yet, in commit order. Only the modes `interval` and `none` have
    /// any.
    pub after: Vec<Effect>,
    /// Calls since the last acknowledged one that had no response or returned an error. At most one of them may have
    /// taken effect, and of that one possibly only a prefix of its log entries.
    pub doubts: Vec<Vec<Effect>>,
    /// The state before the last acknowledged log entry.
    pub before_last: Model,
    /// Whether the database was ever opened. Before that it may not exist.
    pub exists: bool,
    /// The numbers of the master keys that may open the database. There are two while a change of the key has no
    /// response, and none if the process has no master key.
    pub masters: Vec<u8>,
    /// Whether the encryption of all files was acknowledged.
    pub is_encrypted: bool,
    /// Whether the master key may have changed since then. Files of the earlier key are then left for the next encryption.
    pub has_earlier_keys: bool,
}

impl History {
    /// Records an acknowledged change.
    pub fn acknowledge(&mut self, effects: &[Effect], durability: Durability) {
        self.doubts.clear();
        let earlier = effects.split_last().map_or(&[][..], |(_, earlier)| earlier);
        self.before_last = self.visible().with(earlier);
        match durability {
            Durability::Sync => effects.iter().for_each(|effect| self.floor.apply(effect)),
            _ => self.after.extend_from_slice(effects),
        }
    }

    /// Records that everything acknowledged is on disk.
    pub fn settle(&mut self) {
        for effect in self.after.drain(..) {
            self.floor.apply(&effect);
        }
    }

    /// Records that everything acknowledged up to the last change of `name` is on disk.
    pub fn settle_through(&mut self, name: &str) {
        let last = self.after.iter().rposition(|effect| effect.is_about(name));
        for effect in self.after.drain(..last.map_or(0, |place| place + 1)) {
            self.floor.apply(&effect);
        }
    }

    /// Records blocks of `name` that a call returned. They are on disk and never change.
    pub fn note_blocks(&mut self, name: &str, blocks: &[BlockInfo]) {
        if self.floor.collections.contains_key(name) {
            self.floor.collection_mut(name).blocks = blocks.to_vec();
        }
    }

    /// Returns the history of a machine that was started again after a crash, and had the state `found`.
    pub fn after_crash(&self, found: Model) -> History {
        let masters = self.masters.clone();
        let is_encrypted = self.is_encrypted;
        History {
            floor: found,
            exists: true,
            masters,
            is_encrypted,
            has_earlier_keys: self.has_earlier_keys,
            ..History::default()
        }
    }

    /// Returns the state that readers of the running process must see.
    pub fn visible(&self) -> Model {
        self.floor.with(&self.after)
    }

    /// Returns every state that a crash may leave, the most probable first: all acknowledged effects, then these with a
    /// call in doubt, then these without some effects that were not on disk.
    pub fn candidates(&self) -> impl Iterator<Item = Model> + '_ {
        let all = self.visible();
        let doubted = self
            .doubts
            .iter()
            .flat_map(|effects| (1..=effects.len()).map(move |count| &effects[..count]));
        let doubted: Vec<Model> = doubted.map(|effects| all.with(effects)).collect();
        let shorter =
            (0..self.after.len()).rev().map(|count| self.floor.with(&self.after[..count]));
        std::iter::once(all).chain(doubted).chain(shorter)
    }
}
