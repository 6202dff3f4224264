//! The arguments of a command, taken by name. An argument that no operation takes is a mistake in the scenario.

use blockdb::internals::shard::read::KeyRange;
use blockdb::{
    Aggregate, Document, Error, KeyedDocument, LogBound, LogPosition, Object, RequestId, Result,
    TransactionOptions, Value,
};

/// The arguments that are not taken yet.
pub struct Arguments(Object);

impl Arguments {
    pub fn new(arguments: Object) -> Arguments {
        Arguments(arguments)
    }

    /// Fails the test if arguments are left.
    pub fn assert_all_taken(self, command: &str) {
        let unused: Vec<_> = self.0.iter().map(|(name, _)| name).collect();
        assert!(unused.is_empty(), "nobody takes {unused:?} in: {command}");
    }

    /// Takes all remaining arguments.
    pub fn take_remaining(&mut self) -> impl Iterator<Item = (String, Value)> + use<> {
        std::mem::take(&mut self.0).into_iter()
    }

    /// Whether the argument is present.
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    fn take<T>(&mut self, name: &str, read: impl Fn(&Value) -> Option<T>) -> Option<T> {
        let value = self.0.remove(name)?;
        let parsed = read(&value);
        assert!(parsed.is_some(), "{name} cannot be {value:?}");
        parsed
    }

    pub fn take_string(&mut self, name: &str) -> Option<String> {
        self.take(name, |value| value.as_str().map(str::to_owned))
    }

    pub fn take_required_string(&mut self, name: &str) -> String {
        self.take_string(name).unwrap_or_else(|| panic!("needs {name}"))
    }

    pub fn take_u64(&mut self, name: &str) -> Option<u64> {
        self.take(name, |value| value.as_i64().and_then(|number| number.try_into().ok()))
    }

    pub fn take_bool(&mut self, name: &str) -> Option<bool> {
        self.take(name, Value::as_bool)
    }

    pub fn take_object(&mut self, name: &str) -> Option<Object> {
        self.take(name, |value| value.as_object().cloned())
    }

    pub fn take_bytes(&mut self, name: &str) -> Vec<u8> {
        self.take(name, |value| value.as_bytes().map(<[u8]>::to_vec)).unwrap()
    }

    pub fn take_list(&mut self, name: &str) -> Vec<Value> {
        self.take(name, |value| value.as_array().map(<[Value]>::to_vec)).unwrap()
    }

    /// A list of texts; empty if the argument is missing.
    pub fn take_strings(&mut self, name: &str) -> Vec<String> {
        let texts = if self.contains(name) { self.take_list(name) } else { Vec::new() };
        let texts = texts.into_iter();
        texts.map(|text| text.as_str().expect("a list of texts").to_owned()).collect()
    }

    /// The options of the operations on the records about a person.
    pub fn take_subject_options(&mut self) -> blockdb::SubjectOptions {
        blockdb::SubjectOptions {
            tenant: self.take_string("tenant"),
            on: self.contains("on").then(|| self.take_strings("on")),
            all_revisions: self.take_bool("all_revisions").unwrap_or_default(),
            dry_run: self.take_bool("dry_run").unwrap_or_default(),
            cursor: self.take_string("cursor"),
        }
    }

    /// The description of groups: all remaining arguments.
    pub fn take_aggregate(&mut self) -> Aggregate {
        let query: Object = self.take_remaining().collect();
        Document::from_value(&query).unwrap().deserialize().expect("the arguments of aggregate")
    }

    /// A sequence number, a time, or a log position as text.
    pub fn take_log_bound(&mut self, name: &str) -> LogBound {
        let bound = self.take(name, |value| match value {
            Value::Timestamp(time) => Some(LogBound::Place(LogPosition::Time(*time))),
            Value::String(word) => Some(LogBound::parse(word).expect("a place")),
            value => value.as_i64().map(|seq| LogBound::Place(LogPosition::Seq(seq as u64))),
        });
        bound.unwrap_or_default()
    }

    /// The moment in `as_of` or `as_of_seq`.
    pub fn take_as_of(&mut self) -> LogBound {
        let time = self.take_string("as_of");
        LogBound::moment(time.as_deref(), self.take_u64("as_of_seq")).expect("a moment")
    }

    pub fn take_document(&mut self) -> Document {
        Document::from_value(&self.take_object("document").expect("needs a document")).unwrap()
    }

    /// An item of the form `{"key"?, "document"}`.
    pub fn take_item(&mut self) -> KeyedDocument {
        KeyedDocument { key: self.take_string("key"), document: self.take_document() }
    }

    pub fn take_request_id(&mut self) -> Option<Result<RequestId>> {
        let id = self.take_string("request_id").as_deref().map(RequestId::from_name);
        let Some(request) = self.take_object("request") else { return id };
        // The types of Rust have no request without an id, so the runner gives the error of the other languages.
        let id = id.unwrap_or_else(|| Err(Error::invalid("`request` needs a request id")));
        Some(id.map(|id| id.bound_to(&Document::from_value(&request).unwrap())))
    }

    pub fn take_key_range(&mut self) -> KeyRange {
        let prefix = self.take_string("prefix").unwrap_or_default();
        let reverse = self.take_bool("reverse").unwrap_or_default();
        KeyRange::between(&prefix, self.take_string("start"), self.take_string("end"), reverse)
    }

    pub fn take_transaction_options(&mut self) -> TransactionOptions {
        let default = TransactionOptions::default();
        TransactionOptions {
            read_only: self.take_bool("read_only").unwrap_or(default.read_only),
            timeout_ms: self.take_u64("timeout_ms").unwrap_or(default.timeout_ms),
            lock_timeout_ms: self.take_u64("lock_timeout_ms").unwrap_or(default.lock_timeout_ms),
        }
    }
}
