//! Records the newest log that was seen for each collection name. If the name of a dropped collection is used
//! again, the origin of the new log ends with `~` and a number. A client that has seen the new log knows that
//! the old one has ended. If a database presents the old log as the current one, it was rolled back.

use std::collections::HashMap;

use crate::host::sync::RwLock;

/// The highest log number for each name.
#[derive(Default)]
pub(super) struct Newest(RwLock<HashMap<String, u64>>);

impl Newest {
    /// Records that a log was seen.
    pub fn note(&self, origin: &str) {
        let (name, number) = split(origin);
        let mut newest = self.0.write();
        match newest.get_mut(name) {
            Some(known) => *known = number.max(*known),
            None => drop(newest.insert(name.to_owned(), number)),
        }
    }

    /// Returns the newest log seen with the name of `origin`, if it is newer than `origin`.
    pub fn after(&self, origin: &str) -> Option<String> {
        let (name, number) = split(origin);
        let newest = self.0.read().get(name).copied()?;
        (newest > number).then(|| format!("{name}~{newest}"))
    }
}

/// Splits an origin into its name and the number of its log. The origin of the first log has no number, which
/// means 1.
pub(crate) fn split(origin: &str) -> (&str, u64) {
    let numbered = origin.rsplit_once('~');
    let numbered = numbered.and_then(|(name, number)| Some((name, number.parse().ok()?)));
    numbered.unwrap_or((origin, 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_outdated_once_a_later_log_with_its_name_was_seen() {
        let newest = Newest::default();
        for origin in ["a/d/c", "a/d/c~3", "a/d/c~2", "x~y/d/c"] {
            newest.note(origin);
        }
        assert_eq!(newest.after("a/d/c").as_deref(), Some("a/d/c~3"));
        assert_eq!(newest.after("a/d/c~2").as_deref(), Some("a/d/c~3"));
        for origin in ["a/d/c~3", "a/d/c~4", "a/d/other", "x~y/d/c"] {
            assert_eq!(newest.after(origin), None, "{origin}");
        }
    }
}
