//! The questions, for BlockDB and in SQL.

use std::fmt::Write as _;

use anyhow::{Result, bail};
use blockdb::{Aggregate, Collection, Document, Period, Value, doc};

use crate::events::{LAST_DAY, RARE};

/// The indexes that BlockDB has. SQLite has those of the fields, too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Indexes {
    None,
    Fields,
    Words,
}

enum Call {
    Groups(Box<Aggregate>),
    /// A filter, a sort and a limit.
    Records(Document, &'static str, u64),
}

pub struct Question {
    pub title: &'static str,
    pub indexes: Indexes,
    /// Whether it asks for groups or for a range.
    pub is_report: bool,
    call: Call,
    /// `{day}` stands for the day of the field `at`, and `{like}` for a comparison that ignores the case.
    pub sql: String,
    /// The columns of the SQL, as paths in a group or a document.
    columns: &'static [&'static str],
}

/// The questions, in the order in which the indexes are made.
pub fn questions() -> Vec<Question> {
    let groups = |title, groups, sql: &str, columns| Question {
        title,
        indexes: Indexes::None,
        is_report: true,
        call: Call::Groups(Box::new(groups)),
        sql: sql.to_owned(),
        columns,
    };
    let records = |title, filter, condition: &str| Question {
        title,
        indexes: Indexes::None,
        is_report: false,
        call: Call::Records(filter, "", u64::MAX),
        sql: format!("SELECT cents, message, * FROM t WHERE {condition}"),
        columns: &["cents", "message"],
    };
    let with = |indexes, question| Question { indexes, ..question };
    let by = |field| Aggregate::new().by(field);
    let one_user = |title| records(title, doc! { "user": "user-04711" }, "user = 'user-04711'");
    let last_day = |title| {
        let sql = format!("SELECT action, count(*) FROM t WHERE \"at\" >= '{LAST_DAY}' GROUP BY 1");
        let filter = doc! { "at": { "$gte": LAST_DAY } }.to_object();
        groups(title, by("action").filter(filter), &sql, &["by.action", "count"])
    };
    let per_day = |title| {
        let per_day = Aggregate::new().per(Period::Day).time("at");
        groups(title, per_day, "SELECT {day}, count(*) FROM t GROUP BY 1", &["time", "count"])
    };
    let (word, lower) = (RARE.0, RARE.0.to_lowercase());
    vec![
        one_user("all events of one user"),
        last_day("last 24 hours, per action"),
        per_day("count per day"),
        groups(
            "count and sum per action",
            by("action").sum("cents"),
            "SELECT action, count(*), sum(cents) FROM t GROUP BY 1",
            &["by.action", "count", "sum.cents"],
        ),
        groups(
            "ten users with most denials",
            by("user").filter(doc! { "outcome": "denied" }.to_object()).sort("-count").limit(10),
            "SELECT user, count(*) FROM t WHERE outcome = 'denied' GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
            &["by.user", "count"],
        ),
        Question {
            title: "ten largest amounts",
            indexes: Indexes::None,
            is_report: true,
            call: Call::Records(doc! {}, "-cents", 10),
            sql: "SELECT cents, * FROM t ORDER BY cents DESC LIMIT 10".to_owned(),
            columns: &["cents"],
        },
        with(Indexes::Fields, one_user("all events of one user, with an index")),
        with(Indexes::Fields, last_day("last 24 hours, with an index")),
        with(Indexes::Fields, per_day("count per day, with an index")),
        with(
            Indexes::Words,
            records(
                "a word in the message",
                doc! { "message": { "$words": word, "$contains": word } },
                &format!("instr(message, '{word}') > 0"),
            ),
        ),
        with(
            Indexes::Words,
            records(
                "the same, in upper or lower case",
                doc! { "message": { "$words": lower.as_str() } },
                &format!("message {{like}} '%{lower}%'"),
            ),
        ),
    ]
}

impl Question {
    /// Asks BlockDB.
    pub fn ask(&self, events: &Collection) -> Result<Vec<Document>> {
        Ok(match &self.call {
            Call::Groups(groups) => events.aggregate(groups)?,
            Call::Records(filter, sort, limit) => {
                let find = events.find(filter.clone())?;
                let find = if sort.is_empty() { find } else { find.sort(sort)?.limit(*limit) };
                find.all()?.into_iter().map(|record| record.document).collect()
            }
        })
    }

    /// The number of columns that are compared.
    pub fn width(&self) -> usize {
        self.columns.len()
    }

    /// The values of a result as text, each followed by a comma.
    pub fn row(&self, found: &Document) -> Result<String> {
        let mut row = String::new();
        for path in self.columns {
            match found.get(path)? {
                Some(Value::Int(number)) => write!(row, "{number},")?,
                Some(Value::String(text)) => write!(row, "{text},")?,
                other => bail!("unexpected value {other:?} of {path}"),
            }
        }
        Ok(row)
    }
}
