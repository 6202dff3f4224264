//! The law of imports: unless an import asks, each row is accounted for, and each cell can be rebuilt from its record, apart
//! from its notation. The files have misleading names and texts. `BLOCKDB_SEED` and `BLOCKDB_CASES` choose other ones.

mod documents;
mod tables;

use std::sync::Arc;
use std::time::Duration;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Code, Db, OnError};
use serde_json::Value;

use super::Recorder;
use crate::steps::ImportSources;
use crate::{ImportOptions, ImportReport, OnExisting, import_files};

const CASES_DEFAULT: u64 = 60;

/// Random choices.
struct Dice(SeededRng);

impl Dice {
    fn below(&mut self, limit: usize) -> usize {
        self.0.next_below(limit as u64) as usize
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

/// A collection, and the files that it has got.
struct Trial {
    db: Db,
    folder: tempfile::TempDir,
    /// The seed and all files, for the message of a failure.
    story: String,
}

impl Trial {
    /// Imports a file, at times after an interrupted attempt. Returns `None` if the import has asked.
    fn import(&mut self, dice: &mut Dice, name: &str, text: &str) -> Option<ImportReport> {
        self.story += &format!("\n--- {name}\n{text}");
        let story = &self.story;
        let files = [self.folder.path().join(name)];
        std::fs::write(&files[0], text).unwrap();
        let options = ImportOptions {
            on_existing: OnExisting::Skip,
            on_error: OnError::Skip,
            ..Default::default()
        };
        let stored_before = self.documents();
        if dice.one_in(3) {
            let observer = Arc::new(Recorder { should_cancel: true, ..Default::default() });
            let interrupted =
                ImportOptions { batch: 2, acks: true, observer: Some(observer), ..options.clone() };
            if let Err(error) = import_files(&self.db, "c", &files, &interrupted) {
                assert!(
                    matches!(error.code(), Code::Unavailable | Code::InvalidArgument),
                    "{error}\n{story}"
                );
            }
        }
        let sources = ImportSources::find("c", &files, &options, None, Duration::ZERO).unwrap();
        let questions = sources.ambiguities();
        match sources.open().and_then(|import| Ok(import.store(&self.db)?)) {
            Ok(report) => {
                let ImportReport { inserted, revised, unchanged, left_out, rejected, .. } = report;
                assert_eq!(
                    report.read,
                    inserted + revised + unchanged + left_out + rejected,
                    "{story}"
                );
                assert_eq!(rejected, 0, "{report:?}\n{story}");
                Some(report)
            }
            Err(error) => {
                assert!(questions.first().is_some(), "{error}\n{story}");
                assert_eq!(self.documents(), stored_before, "{error}\n{story}");
                None
            }
        }
    }

    fn documents(&self) -> Vec<Value> {
        let records = match self.db.collection("c").scan(..).iter().and_then(Iterator::collect) {
            Err(error) if error.code() == Code::CollectionNotFound => Vec::new(),
            records => records.unwrap(),
        };
        let to_json = |it: &blockdb::Record| serde_json::from_str(&it.document.to_json()).unwrap();
        records.iter().map(to_json).collect()
    }
}

/// Plays all cases. `play` returns false if an import has asked, which must not be the way to keep the law.
fn play_cases(play: impl Fn(&mut Dice, &mut Trial) -> bool) {
    let setting = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first_seed = setting("BLOCKDB_SEED", 1);
    let case_count = setting("BLOCKDB_CASES", CASES_DEFAULT);
    let mut unasked_count = 0;
    for case in 0..case_count {
        let seed = first_seed.wrapping_add(case);
        let mut trial = Trial {
            db: Db::open(":memory:").unwrap(),
            folder: tempfile::tempdir().unwrap(),
            story: format!("BLOCKDB_SEED={seed}"),
        };
        unasked_count += u64::from(play(&mut Dice(SeededRng::new(seed)), &mut trial));
    }
    assert!(
        case_count < CASES_DEFAULT || unasked_count * 3 > case_count,
        "{unasked_count} of {case_count}"
    );
}
