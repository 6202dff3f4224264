//! The state of two-phase commit as of an older entry, as restart points need it. The steps since that entry are kept,
//! and applied when the ledgers have advanced. The sealer does this after each block, so the number of kept steps is
//! limited by the number of entries whose records are not in the ledgers yet.

use std::collections::VecDeque;

use crate::error::Result;
use crate::shard::prepared::state::TwoPhaseState;
use crate::shard::prepared::step::TwoPhaseStep;

/// An older state, and the steps from it to the newest state.
#[derive(Debug)]
pub(in crate::shard) struct TwoPhaseHistory {
    base: TwoPhaseState,
    steps: VecDeque<(u64, TwoPhaseStep)>,
}

impl TwoPhaseHistory {
    /// Begins with the state of a restart point.
    pub fn new(base: TwoPhaseState) -> Self {
        TwoPhaseHistory { base, steps: VecDeque::new() }
    }

    /// Adds the step of the entry at `index`.
    pub fn push(&mut self, index: u64, step: TwoPhaseStep) {
        self.steps.push_back((index, step));
    }

    /// Whether no steps are kept.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns the state after the entry at `index`, and forgets earlier steps. `index` must never decrease.
    pub fn advance_to(&mut self, index: u64) -> Result<&TwoPhaseState> {
        while let Some((_, step)) = self.steps.pop_front_if(|(step_index, _)| *step_index <= index)
        {
            self.base.apply(&step)?;
        }
        Ok(&self.base)
    }
}
