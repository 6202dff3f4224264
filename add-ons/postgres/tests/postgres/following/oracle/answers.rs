//! Compares the query results of BlockDB with the audit table.

use std::collections::BTreeMap;

use blockdb::proof::answer::followed::{
    COMMIT_TIME_FIELD, ColumnAuthor, changed_columns, column_author, revision_author,
    with_all_columns,
};
use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{Collection, Object, QueryWarnings, Timestamp, doc};
use blockdb_evidence::{Selection, check, collect};
use serde_json::{Value, json};

use super::audit::AuditLog;
use super::{LOST_COMMITS, OracleTest};

const DATA_BLOCK_OPENING_TAG: &str = r#"<script type="application/vnd.blockdb.evidence">"#;

/// The differences that the warnings of a query result allow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AllowedDifferences {
    Nothing,
    MigratedColumns,
    All,
}

impl AllowedDifferences {
    fn allows(self, column: &str) -> bool {
        self != AllowedDifferences::Nothing && !["id", "n"].contains(&column)
    }
}

/// The values of a state by key and column. A column that is added without a value needs no revision, so null counts as missing.
type Cells = BTreeMap<(String, String), Value>;

fn to_cells(rows: impl IntoIterator<Item = (String, Value)>, allowed: AllowedDifferences) -> Cells {
    let mut cells = Cells::new();
    for (key, row) in rows {
        let columns = row.as_object().unwrap().iter();
        cells.extend(columns.map(|(name, value)| ((key.clone(), name.clone()), value.clone())));
    }
    cells.retain(|(_, name), value| {
        !["_change", "id"].contains(&name.as_str()) && !value.is_null() && !allowed.allows(name)
    });
    cells
}

fn describe_differences(actual: &Cells, expected: &Cells) -> String {
    let cells =
        actual.keys().chain(expected.keys()).filter(|it| actual.get(it) != expected.get(it));
    Vec::from_iter(
        cells.map(|it| format!("{it:?} is {:?}, not {:?}", actual.get(it), expected.get(it))),
    )
    .join("; ")
}

pub struct QueryChecker<'w> {
    pub test: &'w OracleTest,
    pub audit: AuditLog,
}

impl QueryChecker<'_> {
    fn table(&self) -> Collection {
        self.test.fixture.db.collection("t")
    }

    fn step_time(&self, step: usize) -> Timestamp {
        self.test.step_times[step].time
    }

    /// Fails if nothing in the rounds of these steps gives a reason for one of the `codes`.
    fn allowed_differences<'c>(
        &self,
        first: usize,
        last: usize,
        codes: impl Iterator<Item = &'c str>,
    ) -> AllowedDifferences {
        let OracleTest { step_times, allowed_warnings, erased_keys, fixture, .. } = self.test;
        let allowed_warnings = &allowed_warnings[step_times[first].round..=step_times[last].round];
        let allowed_by_code = |code: &str| {
            if code == "erased_revision" && !erased_keys.is_empty() {
                return AllowedDifferences::Nothing;
            }
            assert!(
                allowed_warnings.iter().any(|it| it.contains(code)),
                "the steps {first} to {last} have a needless {code}: {:?} {:?}",
                self.table().warnings_between(self.step_time(first), self.step_time(last)),
                fixture.follower_journal_events("gap")
            );
            if code == "migration" {
                AllowedDifferences::MigratedColumns
            } else {
                AllowedDifferences::All
            }
        };
        codes.map(allowed_by_code).max().unwrap_or(AllowedDifferences::Nothing)
    }

    /// Fails unless the trigger has a change of this cell by the `user`. An insert and a delete concern all columns.
    fn check_author(&self, steps: [usize; 2], key: &str, column: &str, user: Option<&str>) {
        let [first_round, last_round] = steps.map(|step| self.test.step_times[step].round);
        let mut rounds = self.test.allowed_warnings[first_round..=last_round].iter();
        if user.is_none()
            || self.test.erased_keys.contains(key)
            || rounds.any(|it| it.contains(LOST_COMMITS))
        {
            return;
        }
        let mut entries = self.audit.entries_between(steps[0], steps[1]);
        let is_confirmed = entries.any(|it| {
            it.key == key
                && it.author.as_deref() == user
                && (it.before[column] != it.row[column] || it.before.is_null() || it.row.is_null())
        });
        assert!(is_confirmed, "{user:?} has not changed {column} of {key} in the steps {steps:?}");
    }

    pub fn check_state(&self, step: usize) {
        let query_warnings = QueryWarnings::default();
        let find = self.table().find(doc! {}).unwrap().as_of(self.step_time(step));
        let rows = find.with_warnings(&query_warnings).all().unwrap();
        let allowed = self.allowed_differences(
            step,
            step,
            query_warnings.take().iter().map(|it| it.code.as_str()),
        );
        if allowed != AllowedDifferences::All {
            let actual = to_cells(
                rows.iter()
                    .map(|it| (it.key.clone(), json!(with_all_columns(it.document.to_object())))),
                allowed,
            );
            assert_eq!(
                describe_differences(&actual, &to_cells(self.audit.rows_after_step(step), allowed)),
                "",
                "the state after step {step}"
            );
        }
    }

    pub fn check_diff(&self, after: usize, until: usize) {
        let warnings =
            self.table().warnings_between(self.step_time(after), self.step_time(until)).unwrap();
        let allowed =
            self.allowed_differences(after, until, warnings.iter().map(|it| it.code.as_str()));
        let changes = self.table().diff(self.step_time(after), self.step_time(until)).unwrap();
        let changes = Vec::from_iter(changes.map(Result::unwrap));
        for change in &changes {
            for field in &change.fields {
                let key = change.key.as_deref().unwrap();
                self.check_author([after, until], key, &field.field, field.actor.as_deref());
            }
        }
        if allowed == AllowedDifferences::All {
            return;
        }
        let mut state = to_cells(self.audit.rows_after_step(after), allowed);
        for change in changes {
            let Some(key) = change.key.clone().filter(|it| !self.test.erased_keys.contains(it))
            else {
                continue;
            };
            let context = format!("from step {after} to {until}: {change:?}");
            for field in change
                .fields
                .iter()
                .filter(|it| it.field != "id" && json!(it.before) != json!(it.after))
            {
                let name = field.field.as_str();
                let mut entries = self.audit.entries_between(after, until).filter(|it| {
                    it.key == key && (it.before[name] != it.row[name] || it.before.is_null())
                });
                if allowed.allows(name) {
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
            describe_differences(&state, &to_cells(self.audit.rows_after_step(until), allowed)),
            "",
            "the difference from step {after} to {until}"
        );
    }

    pub fn check_evidence(&self, after: usize, until: usize) {
        let db = &self.test.fixture.db;
        let first = self.step_time(after);
        let last = self.step_time(until);
        let filter = Object::from_iter([(
            COMMIT_TIME_FIELD,
            Object::from_iter([("$gt", first), ("$lte", last)]),
        )]);
        let evidence =
            collect(db, "t", &Selection { filter, ..Selection::default() }, last).unwrap();
        let period = evidence.period.unwrap_or_else(|| panic!("{:?}", evidence.unproven_reason));
        let coverage_warnings = period.coverage.unwrap().warnings_between(Some(first), Some(last));
        let allowed =
            self.allowed_differences(after, until, coverage_warnings.iter().map(|it| it.code()));
        let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
        // The page before the data block is the same in all files, and hashing it would take most of the time.
        let data_block = &evidence.html[evidence.html.rfind(DATA_BLOCK_OPENING_TAG).unwrap()..];
        let checked = check(data_block.as_bytes(), &keys, CheckOptions::default()).unwrap();
        let previous_documents = checked.previous_documents().unwrap().unwrap();
        let mut actual = Vec::new();
        for record in checked.findings.records.iter().map(|it| &it.record) {
            let row = record.document.to_object();
            let before =
                previous_documents.get(&record.seq).map(|it| it.to_object()).unwrap_or_default();
            for column in changed_columns(&before, &row) {
                let is_by_user =
                    column_author(&before, &row, column.name) == ColumnAuthor::Transaction;
                let author = revision_author(&row).filter(|_| is_by_user);
                self.check_author([after, until], &record.key, column.name, author.as_deref());
                actual.push(json!([record.key, column.name, column.before, column.after, author]));
            }
        }
        if allowed == AllowedDifferences::All {
            return;
        }
        let mut expected = Vec::new();
        for entry in self.audit.entries_between(after, until) {
            for name in ["id", "n", "note", "body", "v", "x0", "x1"] {
                expected.push(json!([
                    entry.key,
                    name,
                    entry.before[name],
                    entry.row[name],
                    entry.author
                ]));
            }
        }
        for changes in [&mut actual, &mut expected] {
            changes.retain(|it| it[2] != it[3] && !allowed.allows(it[1].as_str().unwrap()));
            changes.sort_by_key(Value::to_string);
        }
        assert_eq!(actual, expected, "the evidence from step {after} to {until}");
    }
}
