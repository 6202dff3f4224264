//! The requirements that follow from the reader's own file: its witnesses and its checkpoints.

use super::{Assessment, Standing};
use crate::proof::VerifierKeys;

impl Assessment {
    /// Adds the witnesses of `keys`, of which `signed` have cosigned. For several checkpoints, pass the smallest number. `asked` is
    /// the number that the reader requires apart from the file.
    ///
    /// A file that names a witness without requiring it gives a warning, because a new record has no such signature yet.
    pub fn witnesses(&mut self, keys: &VerifierKeys, asked: usize, signed: usize) {
        let (known, required) = (keys.witness_count(), asked.max(keys.witnesses_min()));
        let count = format!("{signed} of {known} configured witnesses signed");
        if signed < required {
            let text = format!(
                "{signed} of the configured witnesses cosigned it, but {required} are required; witnesses sign new records \
                 within seconds, so ask again; if their signatures stay missing, they are not asked or they refuse this history"
            );
            self.require("witnesses", Standing::Open, text);
        } else if required > 0 {
            self.require("witnesses", Standing::Proven, count);
        } else if known == 0 {
            self.limit("witnesses", Standing::Open, "none are configured");
        } else if signed == known {
            self.mention("witnesses", Standing::Proven, count);
        } else {
            let who = match (known, keys.witnesses().next()) {
                (1, Some(key)) => format!("the witness {} has", key.name()),
                _ => format!("{} of your {known} witnesses have", known.saturating_sub(signed)),
            };
            let text = format!("{who} not signed, so this can be a second history");
            self.mention("witnesses", Standing::Open, text);
        }
    }
}
