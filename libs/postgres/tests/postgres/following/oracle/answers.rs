//! Compares the answers of BlockDB with the audit table.

use std::collections::BTreeMap;

use blockdb::proof::answer::followed::{TIME, author, changed_columns};
use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{Collection, Object, QueryWarnings, Timestamp, doc};
use blockdb_evidence::{Selection, check, collect};
use serde_json::{Value, json};

use super::World;
use super::audit::Audit;
use crate::following::json;

const BLOCK_OPENING: &str = r#"<script type="application/vnd.blockdb.evidence">"#;

/// The differences that the warnings of an answer cover.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Excused {
    Nothing,
    MigratedColumns,
    All,
}

impl Excused {
    fn has(self, column: &str) -> bool {
        self != Excused::Nothing && !["id", "n"].contains(&column)
    }
}

/// The values of a state by key and column. A column that is added without a value needs no revision, so null counts as missing.
type Cells = BTreeMap<(String, String), Value>;

fn cells(rows: impl IntoIterator<Item = (String, Value)>, excused: Excused) -> Cells {
    let mut cells = Cells::new();
    for (key, row) in rows {
        let columns = row.as_object().unwrap().iter();
        cells.extend(columns.map(|(name, value)| ((key.clone(), name.clone()), value.clone())));
    }
    cells.retain(|(_, name), value| {
        !["_change", "id"].contains(&name.as_str()) && !value.is_null() && !excused.has(name)
    });
    cells
}

fn differing(found: &Cells, expected: &Cells) -> String {
    let cells = found.keys().chain(expected.keys()).filter(|it| found.get(it) != expected.get(it));
    Vec::from_iter(
        cells.map(|it| format!("{it:?} is {:?}, not {:?}", found.get(it), expected.get(it))),
    )
    .join("; ")
}

pub struct Answers<'w> {
    pub world: &'w World,
    pub audit: Audit,
}

impl Answers<'_> {
    fn table(&self) -> Collection {
        self.world.pair.db.collection("t")
    }

    fn time(&self, step: usize) -> Timestamp {
        self.world.moments[step].time
    }

    /// Fails if nothing in the rounds of these steps gives a reason for one of the `codes`.
    fn excused<'c>(
        &self,
        first: usize,
        last: usize,
        codes: impl Iterator<Item = &'c str>,
    ) -> Excused {
        let World { moments, causes, erased, pair, .. } = self.world;
        let causes = &causes[moments[first].round..=moments[last].round];
        let excuse = |code: &str| {
            if code == "erased_revision" && !erased.is_empty() {
                return Excused::Nothing;
            }
            assert!(
                causes.iter().any(|it| it.contains(code)),
                "the steps {first} to {last} have a needless {code}: {:?} {:?}",
                self.table().warnings_between(self.time(first), self.time(last)),
                pair.events("gap")
            );
            if code == "migration" { Excused::MigratedColumns } else { Excused::All }
        };
        codes.map(excuse).max().unwrap_or(Excused::Nothing)
    }

    pub fn check_state(&self, step: usize) {
        let tally = QueryWarnings::default();
        let find = self.table().find(doc! {}).unwrap().as_of(self.time(step));
        let rows = find.tallying(&tally).all().unwrap();
        let excused = self.excused(step, step, tally.take().iter().map(|it| it.code.as_str()));
        if excused != Excused::All {
            let found = cells(rows.iter().map(|it| (it.key.clone(), json(it))), excused);
            assert_eq!(
                differing(&found, &cells(self.audit.state(step), excused)),
                "",
                "the state after step {step}"
            );
        }
    }

    pub fn check_diff(&self, after: usize, until: usize) {
        let warnings = self.table().warnings_between(self.time(after), self.time(until)).unwrap();
        let excused = self.excused(after, until, warnings.iter().map(|it| it.code.as_str()));
        if excused == Excused::All {
            return;
        }
        let mut state = cells(self.audit.state(after), excused);
        for change in self.table().diff(self.time(after), self.time(until)).unwrap() {
            let change = change.unwrap();
            let Some(key) = change.key.clone().filter(|it| !self.world.erased.contains(it)) else {
                continue;
            };
            let context = format!("from step {after} to {until}: {change:?}");
            for field in change
                .fields
                .iter()
                .filter(|it| it.field != "id" && json!(it.before) != json!(it.after))
            {
                let name = field.field.as_str();
                let mut entries = self
                    .audit
                    .between(after, until)
                    .filter(|it| it.key == key && it.before[name] != it.row[name]);
                if excused.has(name) {
                    // No warning excuses that a user is named for what a migration did.
                    assert!(
                        field.actor.is_none()
                            || json!(field.after).is_null()
                            || entries.any(|it| it.author == field.actor),
                        "{name} {context}"
                    );
                    continue;
                }
                let cell = (key.clone(), name.to_owned());
                assert_eq!(
                    state.remove(&cell).unwrap_or_default(),
                    json!(field.before),
                    "{name} {context}"
                );
                state.extend(Some((cell, json!(field.after))).filter(|it| !it.1.is_null()));
                assert_eq!(field.actor, entries.next_back().unwrap().author, "{name} {context}");
            }
        }
        assert_eq!(
            differing(&state, &cells(self.audit.state(until), excused)),
            "",
            "the difference from step {after} to {until}"
        );
    }

    pub fn check_evidence(&self, after: usize, until: usize) {
        let db = &self.world.pair.db;
        let first = self.time(after);
        let last = self.time(until);
        let filter =
            Object::from_iter([(TIME, Object::from_iter([("$gt", first), ("$lte", last)]))]);
        let evidence =
            collect(db, "t", &Selection { filter, ..Selection::default() }, last).unwrap();
        let period = evidence.period.unwrap_or_else(|| panic!("{:?}", evidence.unproven_reason));
        let doubts = period.coverage.unwrap().doubts(Some(first), Some(last));
        let excused = self.excused(after, until, doubts.iter().map(|it| it.code()));
        let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
        // The page before the data block is the same in all files, and hashing it would take most of the time.
        let block = &evidence.html[evidence.html.rfind(BLOCK_OPENING).unwrap()..];
        let checked = check(block.as_bytes(), &keys, CheckOptions::default()).unwrap();
        if excused == Excused::All {
            return;
        }
        let replaced = checked.previous_documents().unwrap().unwrap();
        let mut shown = Vec::new();
        for record in checked.findings.records.iter().map(|it| &it.record) {
            let row = record.document.to_object();
            let before = replaced.get(&record.seq).map(|it| it.to_object()).unwrap_or_default();
            for column in changed_columns(&before, &row) {
                let author = author(&row).filter(|_| !column.is_migrated);
                shown.push(json!([record.key, column.name, column.before, column.after, author]));
            }
        }
        let mut expected = Vec::new();
        for entry in self.audit.between(after, until) {
            for name in ["id", "n", "note", "v", "x0", "x1"] {
                expected.push(json!([
                    entry.key,
                    name,
                    entry.before[name],
                    entry.row[name],
                    entry.author
                ]));
            }
        }
        for changes in [&mut shown, &mut expected] {
            changes.retain(|it| it[2] != it[3] && !excused.has(it[1].as_str().unwrap()));
            changes.sort_by_key(Value::to_string);
        }
        assert_eq!(shown, expected, "the evidence from step {after} to {until}");
    }
}
