//! What a reader of a followed collection should know about its source: where changes can be missing.

use blockdb::proof::answer::followed::Gap;
use blockdb::{Code, Collection, Db, Result, Timestamp, doc};

use crate::history::followed::Followed;
use crate::history::journal::Journal;
use crate::history::{ENDED, periods, target};

/// The source of a collection that a follower writes.
pub struct Origin {
    db: Db,
    collection: Collection,
    created: Timestamp,
}

impl Origin {
    /// Returns `None` for any other collection, and if the caller may not describe it.
    pub fn of(db: &Db, name: &str) -> Result<Option<Origin>> {
        let info = permitted(target::describe(db, name))?;
        let info = info.filter(|info| info.settings.ended_field.as_deref() == Some(ENDED));
        let created = info.map(|info| Timestamp::parse(&info.created_at)).transpose()?;
        Ok(created.map(|created| Origin {
            db: db.clone(),
            collection: db.collection(name),
            created,
        }))
    }

    /// The sequence number of the last revision that PostgreSQL had committed at `time`. It can have been stored much later.
    pub fn seq_at(&self, time: Timestamp) -> Result<u64> {
        let revisions = self.collection.find(doc! {})?.all_revisions(true).as_of(time);
        Ok(revisions.sort("-$seq")?.limit(1).all()?.pop().map_or(0, |record| record.seq))
    }

    /// Sentences about the changes from `first` to `last` that can be missing. `None` leaves that side of the period open.
    pub fn warnings(
        &self,
        first: Option<Timestamp>,
        last: Option<Timestamp>,
    ) -> Result<Vec<String>> {
        let (name, gaps) = (self.collection.name(), permitted(periods::read(&self.collection))?);
        let overlaps = |gap: &&Gap| {
            gap.overlaps(first.unwrap_or(Timestamp::MIN), last.unwrap_or(Timestamp::MAX))
        };
        let mut warnings: Vec<String> =
            gaps.iter().filter(overlaps).map(|gap| format!("{name} has {gap}")).collect();
        let journal = self.journal()?;
        if let Some(journal) = journal.as_ref().filter(|_| first.or(last).is_some()) {
            let periods = permitted(journal.alterations(name))?;
            warnings.extend(periods.iter().filter(overlaps).filter_map(|period| {
                let until = period.until.map_or("the end of its copy".to_owned(), |it| it.to_string());
                let since = period.since?;
                Some(format!("a migration may have changed rows of {name} after {since}; they can have their earlier values until {until}"))
            }));
        }
        let Some(last) = last else { return Ok(warnings) };
        let journal = journal.filter(|it| it.source.active().any(|it| it.collection == name));
        let passed = journal.and_then(|it| it.position.time_us).map(Timestamp::from_micros);
        if last < self.created {
            warnings.push(format!("the history of {name} only begins at {}", self.created));
        } else if let Some(reached) = self.reached(passed)?.filter(|reached| *reached < last) {
            warnings.push(format!(
                "the follower of {name} has the commits up to {reached}; if it is stopped or behind, later changes are missing"
            ));
        }
        Ok(warnings)
    }

    /// The time of the last commit that the follower has `passed` in any table, or stored in this collection.
    fn reached(&self, passed: Option<Timestamp>) -> Result<Option<Timestamp>> {
        Ok(permitted(periods::newest(&self.collection, None))?.max(passed).or(Some(self.created)))
    }

    /// The journal of its follower.
    fn journal(&self) -> Result<Option<Journal<'_>>> {
        let names = permitted(self.db.collections(""))?.into_iter().map(|info| info.name);
        for name in names.filter(|name| name.contains("postgres.")) {
            let journal = match Journal::load(&self.db, name) {
                // Another collection can have such a name.
                Err(error) if error.code() == Code::PreconditionFailed => None,
                loaded => permitted(loaded.map(Some))?,
            };
            let is_own = |it: &Followed| it.collection == self.collection.name();
            if journal.as_ref().is_some_and(|it| it.source.tables.iter().any(is_own)) {
                return Ok(journal);
            }
        }
        Ok(None)
    }
}

/// A token can be limited to some collections and operations.
fn permitted<T: Default>(result: Result<T>) -> Result<T> {
    match result {
        Err(error) if error.code() == Code::PermissionDenied => Ok(T::default()),
        result => result,
    }
}
