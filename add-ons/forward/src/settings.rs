//! Which records are sent, and in which format.

use blockdb::unstable::access::{AUDIT_COLLECTION_NAME, CollectionPattern};
use blockdb::{CollectionInfo, Db, Error, Result, Timestamp};

use crate::state::STATE_COLLECTION;

/// The settings of a [`Forwarder`](crate::Forwarder).
#[derive(Clone, Debug)]
pub struct Settings {
    /// The collections whose records are sent.
    pub selection: Selection,
    /// The format of the requests.
    pub format: Format,
    /// The commit time at which forwarding begins. A new value moves all cursors there. Without a value the cursors
    /// stay, and a collection without a cursor is sent from its beginning.
    pub since: Option<Timestamp>,
}

/// The format of a request's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Logs of OpenTelemetry, in binary Protobuf.
    Otlp,
    /// One JSON object in each line.
    JsonLines,
}

impl Format {
    /// Parses `otlp` or `jsonl`. Errors: `invalid_argument`.
    pub fn parse(name: &str) -> Result<Format> {
        match name {
            "otlp" => Ok(Format::Otlp),
            "jsonl" => Ok(Format::JsonLines),
            _ => Err(Error::invalid(format!("unknown format {name:?}; use otlp or jsonl"))),
        }
    }
}

/// A set of collections, given by names and prefixes.
///
/// It never contains [`STATE_COLLECTION`] or `_system`. Storing a cursor adds records to both, so forwarding them would
/// never end.
#[derive(Clone, Debug)]
pub struct Selection {
    patterns: Vec<CollectionPattern>,
    has_audit_log: bool,
}

impl Selection {
    /// Parses names, prefixes such as `acme.*`, and `*`. Only its own name selects `_audit`. Errors: `invalid_argument`.
    pub fn parse(texts: &[String]) -> Result<Selection> {
        let mut selection = Selection { patterns: Vec::new(), has_audit_log: false };
        for text in texts {
            if text == AUDIT_COLLECTION_NAME {
                selection.has_audit_log = true;
            } else if text == STATE_COLLECTION || text.starts_with('_') {
                return Err(Error::invalid(format!(
                    "{text:?} cannot be forwarded; of BlockDB's own collections, name only {AUDIT_COLLECTION_NAME}"
                )));
            } else {
                selection.patterns.push(CollectionPattern::parse(text)?);
            }
        }
        Ok(selection)
    }

    /// Whether the collection `name` is selected.
    pub fn contains(&self, name: &str) -> bool {
        match name {
            AUDIT_COLLECTION_NAME => self.has_audit_log,
            STATE_COLLECTION => false,
            _ => self.patterns.iter().any(|pattern| pattern.matches_name(name)),
        }
    }

    /// The names and prefixes, in the form that [`Selection::parse`] reads.
    pub fn texts(&self) -> Vec<String> {
        let audit_log = self.has_audit_log.then(|| AUDIT_COLLECTION_NAME.to_owned());
        audit_log.into_iter().chain(self.patterns.iter().map(ToString::to_string)).collect()
    }

    /// The names and prefixes that select none of `infos`.
    pub(crate) fn unmatched(&self, infos: &[CollectionInfo]) -> Vec<String> {
        let has_match = |text: &String| match text.strip_suffix('*') {
            Some(prefix) => {
                let mut names = infos.iter().map(|info| &info.name);
                names.any(|name| name.starts_with(prefix) && name != AUDIT_COLLECTION_NAME)
            }
            // The audit log is created with its first event.
            None => text == AUDIT_COLLECTION_NAME || infos.iter().any(|info| info.name == *text),
        };
        self.texts().into_iter().filter(|text| !has_match(text)).collect()
    }

    /// Lists the selected collections of `db`. One that several patterns select is listed several times.
    pub(crate) fn list(&self, db: &Db) -> Result<Vec<CollectionInfo>> {
        let mut infos = Vec::new();
        for text in self.texts() {
            let candidates = db.collections(text.trim_end_matches('*'))?;
            infos.extend(candidates.into_iter().filter(|info| self.contains(&info.name)));
        }
        Ok(infos)
    }
}
