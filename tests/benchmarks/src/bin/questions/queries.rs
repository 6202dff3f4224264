//! The queries, for BlockDB and in SQL.

use std::fmt::Write as _;

use anyhow::{Result, bail};
use blockdb::{Aggregate, Collection, Document, Period, Value, doc};

use crate::events::{LAST_DAY_START, RARE_WORD_AND_COUNT};

/// The indexes that BlockDB has. SQLite has those of the fields, too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IndexSet {
    None,
    FieldIndexes,
    WordIndex,
}

enum QueryCall {
    Aggregate(Box<Aggregate>),
    /// A filter, a sort and a limit.
    Find(Document, &'static str, u64),
}

pub struct BenchmarkQuery {
    pub title: &'static str,
    pub indexes: IndexSet,
    /// Whether it asks for groups or for a range.
    pub is_group_or_range_query: bool,
    call: QueryCall,
    /// `{day}` stands for the day of the field `at`, and `{like}` for a comparison that ignores the case.
    pub sql: String,
    /// The columns of the SQL, as paths in a group or a document.
    columns: &'static [&'static str],
}

/// The questions, in the order in which the indexes are made.
pub fn benchmark_queries() -> Vec<BenchmarkQuery> {
    let aggregate_query = |title, aggregate, sql: &str, columns| BenchmarkQuery {
        title,
        indexes: IndexSet::None,
        is_group_or_range_query: true,
        call: QueryCall::Aggregate(Box::new(aggregate)),
        sql: sql.to_owned(),
        columns,
    };
    let find_query = |title, filter, condition: &str| BenchmarkQuery {
        title,
        indexes: IndexSet::None,
        is_group_or_range_query: false,
        call: QueryCall::Find(filter, "", u64::MAX),
        sql: format!("SELECT cents, message, * FROM t WHERE {condition}"),
        columns: &["cents", "message"],
    };
    let with_indexes = |indexes, query| BenchmarkQuery { indexes, ..query };
    let group_by = |field| Aggregate::new().by(field);
    let one_user = |title| find_query(title, doc! { "user": "user-04711" }, "user = 'user-04711'");
    let last_day = |title| {
        let sql =
            format!("SELECT action, count(*) FROM t WHERE \"at\" >= '{LAST_DAY_START}' GROUP BY 1");
        let filter = doc! { "at": { "$gte": LAST_DAY_START } }.to_object();
        aggregate_query(title, group_by("action").filter(filter), &sql, &["by.action", "count"])
    };
    let per_day = |title| {
        let per_day = Aggregate::new().per(Period::Day).time("at");
        aggregate_query(
            title,
            per_day,
            "SELECT {day}, count(*) FROM t GROUP BY 1",
            &["time", "count"],
        )
    };
    let (word, lowercase_word) = (RARE_WORD_AND_COUNT.0, RARE_WORD_AND_COUNT.0.to_lowercase());
    vec![
        one_user("all events of one user"),
        last_day("last 24 hours, per action"),
        per_day("count per day"),
        aggregate_query(
            "count and sum per action",
            group_by("action").sum("cents"),
            "SELECT action, count(*), sum(cents) FROM t GROUP BY 1",
            &["by.action", "count", "sum.cents"],
        ),
        aggregate_query(
            "ten users with most denials",
            group_by("user")
                .filter(doc! { "outcome": "denied" }.to_object())
                .sort("-count")
                .limit(10),
            "SELECT user, count(*) FROM t WHERE outcome = 'denied' GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
            &["by.user", "count"],
        ),
        BenchmarkQuery {
            title: "ten largest amounts",
            indexes: IndexSet::None,
            is_group_or_range_query: true,
            call: QueryCall::Find(doc! {}, "-cents", 10),
            sql: "SELECT cents, * FROM t ORDER BY cents DESC LIMIT 10".to_owned(),
            columns: &["cents"],
        },
        with_indexes(IndexSet::FieldIndexes, one_user("all events of one user, with an index")),
        with_indexes(IndexSet::FieldIndexes, last_day("last 24 hours, with an index")),
        with_indexes(IndexSet::FieldIndexes, per_day("count per day, with an index")),
        with_indexes(
            IndexSet::WordIndex,
            find_query(
                "a word in the message",
                doc! { "message": { "$words": word, "$contains": word } },
                &format!("instr(message, '{word}') > 0"),
            ),
        ),
        with_indexes(
            IndexSet::WordIndex,
            find_query(
                "the same, in upper or lower case",
                doc! { "message": { "$words": lowercase_word.as_str() } },
                &format!("message {{like}} '%{lowercase_word}%'"),
            ),
        ),
    ]
}

impl BenchmarkQuery {
    /// Asks BlockDB.
    pub fn execute(&self, events: &Collection) -> Result<Vec<Document>> {
        Ok(match &self.call {
            QueryCall::Aggregate(aggregate) => events.aggregate(aggregate)?,
            QueryCall::Find(filter, sort, limit) => {
                let find = events.find(filter.clone())?;
                let find = if sort.is_empty() { find } else { find.sort(sort)?.limit(*limit) };
                find.all()?.into_iter().map(|record| record.document).collect()
            }
        })
    }

    /// The number of columns that are compared.
    pub fn compared_column_count(&self) -> usize {
        self.columns.len()
    }

    /// The values of a result as text, each followed by a comma.
    pub fn format_row(&self, document: &Document) -> Result<String> {
        let mut row = String::new();
        for path in self.columns {
            match document.get(path)? {
                Some(Value::Int(number)) => write!(row, "{number},")?,
                Some(Value::String(text)) => write!(row, "{text},")?,
                other => bail!("unexpected value {other:?} of {path}"),
            }
        }
        Ok(row)
    }
}
