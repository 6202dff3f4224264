//! Reads of a collection that follows PostgreSQL. Times mean the commits of PostgreSQL, and notes name what can be missing.

#[cfg(not(feature = "server"))]
use absent::Origin;
use blockdb::{Code, Db, LogBound, Place, Record, Result, Timestamp};
#[cfg(feature = "server")]
use blockdb_postgres::Origin;

use crate::output::{Format, note};

/// The source of a collection, if it has one.
pub struct Source(Option<Origin>, Format);

impl Source {
    pub fn of(db: &Db, name: &str, format: Format) -> Result<Source> {
        Ok(Source(Origin::of(db, name)?, format))
    }

    pub fn is_followed(&self) -> bool {
        self.0.is_some()
    }

    /// Replaces a time by the place that the source had reached then.
    pub fn bound(&self, bound: LogBound) -> Result<LogBound> {
        match self.0.as_ref().zip(time_of(bound)) {
            Some((origin, time)) => Ok(origin.seq_at(time)?.into()),
            None => Ok(bound),
        }
    }

    /// Names the changes of a period that can be missing.
    pub fn note_missing(&self, after: LogBound, until: LogBound) -> Result<()> {
        let Some(origin) = &self.0 else { return Ok(()) };
        let warnings = origin.warnings(time_of(after), time_of(until))?;
        warnings.iter().for_each(|warning| note(self.1, warning));
        Ok(())
    }

    /// Warns of the records at `seqs`, which name no commit of the source.
    #[cfg(feature = "server")]
    pub fn note_other_writers(&self, seqs: &[u64]) {
        if let Some(first) = seqs.iter().min().filter(|_| self.is_followed()) {
            let sentence = format!(
                "another program than follow has written {} of these records, the first at seq {first}; they are not changes of PostgreSQL",
                seqs.len()
            );
            note(self.1, &sentence);
        }
    }

    pub fn note_erasure(&self, name: &str) {
        if self.0.is_some() {
            let sentence = format!(
                "{name} follows PostgreSQL, so a later change of a row, or a row that is not stored yet, can bring the data back. \
                 Delete it there, run blockdb compare while follow runs, and then repeat the erasure"
            );
            note(self.1, &sentence);
        }
    }
}

fn time_of(bound: LogBound) -> Option<Timestamp> {
    if let LogBound::Place(Place::Time(time)) = bound { Some(time) } else { None }
}

/// Names what the state at `moment` can lack, and returns `moment`. Other moments than times need no look at the collection.
pub fn moment(db: &Db, name: &str, moment: LogBound, format: Format) -> Result<LogBound> {
    if time_of(moment).is_some() {
        Source::of(db, name, format)?.note_missing(moment, moment)?;
    }
    Ok(moment)
}

/// Warns if the state of a row at `moment` can be a later revision than `found`. An erasure also removes PostgreSQL's time.
pub fn note_erased_successor(
    db: &Db,
    (name, key): (&str, &str),
    found: Option<&Record>,
    moment: LogBound,
    format: Format,
) -> Result<()> {
    if time_of(moment).is_none() || !Source::of(db, name, format)?.is_followed() {
        return Ok(());
    }
    let next = found.map_or(1, |record| record.revision + 1);
    match db.collection(name).get_given(key, Some(next), LogBound::Open) {
        Err(error) if error.code() == Code::Erased => {
            let doubt = "so it is unknown whether PostgreSQL had already committed it then";
            note(format, &format!("revision {next} is erased, {doubt}"));
            Ok(())
        }
        other => other.map(drop),
    }
}

/// A build without `follow` knows no sources.
#[cfg(not(feature = "server"))]
mod absent {
    use blockdb::{Db, Result, Timestamp};

    pub enum Origin {}

    impl Origin {
        pub fn of(_: &Db, _: &str) -> Result<Option<Origin>> {
            Ok(None)
        }

        pub fn seq_at(&self, _: Timestamp) -> Result<u64> {
            match *self {}
        }

        pub fn warnings(&self, _: Option<Timestamp>, _: Option<Timestamp>) -> Result<Vec<String>> {
            match *self {}
        }
    }
}
