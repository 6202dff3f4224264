//! The table of a plain audit trigger, and the states that follow from it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use crate::following::FollowFixture;

pub const SCHEMA: &str = "CREATE SCHEMA audit;
    CREATE TABLE audit.log (key text, row jsonb, author text DEFAULT current_setting('audit.author'),
        step int DEFAULT current_setting('audit.step')::int, number serial);
    CREATE FUNCTION audit.note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF TG_OP = 'DELETE' OR OLD.id <> NEW.id THEN INSERT INTO audit.log VALUES (OLD.id, NULL); END IF;
        IF TG_OP <> 'DELETE' THEN INSERT INTO audit.log VALUES (NEW.id, to_jsonb(NEW)); END IF;
        RETURN NULL;
    END $$";
pub const TRIGGER_SQL: &str = "CREATE TRIGGER note AFTER INSERT OR UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION audit.note()";
/// A migration fires no trigger.
pub const AUDIT_ALL_ROWS_SQL: &str = "INSERT INTO audit.log SELECT id, to_jsonb(t), NULL FROM t";

#[derive(Deserialize)]
pub struct AuditEntry {
    pub step: usize,
    pub key: String,
    /// Null after a deletion.
    pub row: Value,
    /// `None` for a migration.
    pub author: Option<String>,
    /// The row of the previous entry with this key, or null.
    #[serde(skip)]
    pub before: Value,
}

/// The entries of the rows that are not erased.
pub struct AuditLog(Vec<AuditEntry>);

impl AuditLog {
    pub fn read(fixture: &FollowFixture, erased: &BTreeSet<String>) -> AuditLog {
        let json = fixture.run_sql("SELECT jsonb_agg(log ORDER BY number) FROM audit.log");
        let mut entries: Vec<AuditEntry> = serde_json::from_str(&json).unwrap();
        entries.retain(|it| !erased.contains(&it.key));
        let mut rows = BTreeMap::new();
        for entry in &mut entries {
            entry.before = rows.insert(entry.key.clone(), entry.row.clone()).unwrap_or_default();
        }
        AuditLog(entries)
    }

    /// The rows after a step.
    pub fn rows_after_step(&self, step: usize) -> BTreeMap<String, Value> {
        let mut rows = BTreeMap::new();
        rows.extend(
            self.0.iter().filter(|it| it.step <= step).map(|it| (it.key.clone(), it.row.clone())),
        );
        rows.retain(|_, row| !row.is_null());
        rows
    }

    pub fn entries_between(
        &self,
        after: usize,
        until: usize,
    ) -> impl DoubleEndedIterator<Item = &AuditEntry> {
        self.0.iter().filter(move |it| after < it.step && it.step <= until)
    }
}
