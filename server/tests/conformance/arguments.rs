//! The arguments of a command, taken by name. An argument that no operation takes is a mistake in the scenario.

use blockdb::internals::shard::read::KeyRange;
use blockdb::{
    Aggregate, Document, Keyed, LogBound, LogPosition, Object, TransactionOptions, Value,
};

/// The arguments that are not taken yet.
pub struct Arguments(Object);

impl Arguments {
    pub fn new(arguments: Object) -> Arguments {
        Arguments(arguments)
    }

    /// Fails the test if arguments are left.
    pub fn finish(self, command: &str) {
        let left: Vec<_> = self.0.iter().map(|(name, _)| name).collect();
        assert!(left.is_empty(), "nobody takes {left:?} in: {command}");
    }

    /// Takes all remaining arguments.
    pub fn rest(&mut self) -> impl Iterator<Item = (String, Value)> + use<> {
        std::mem::take(&mut self.0).into_iter()
    }

    /// Whether the argument is present.
    pub fn given(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    fn take<T>(&mut self, name: &str, read: impl Fn(&Value) -> Option<T>) -> Option<T> {
        let value = self.0.remove(name)?;
        let told = read(&value);
        assert!(told.is_some(), "{name} cannot be {value:?}");
        told
    }

    pub fn text(&mut self, name: &str) -> Option<String> {
        self.take(name, |value| value.as_str().map(str::to_owned))
    }

    pub fn needed(&mut self, name: &str) -> String {
        self.text(name).unwrap_or_else(|| panic!("needs {name}"))
    }

    pub fn number(&mut self, name: &str) -> Option<u64> {
        self.take(name, |value| value.as_i64().and_then(|number| number.try_into().ok()))
    }

    pub fn flag(&mut self, name: &str) -> Option<bool> {
        self.take(name, Value::as_bool)
    }

    pub fn object(&mut self, name: &str) -> Option<Object> {
        self.take(name, |value| value.as_object().cloned())
    }

    pub fn bytes(&mut self, name: &str) -> Vec<u8> {
        self.take(name, |value| value.as_bytes().map(<[u8]>::to_vec)).unwrap()
    }

    pub fn list(&mut self, name: &str) -> Vec<Value> {
        self.take(name, |value| value.as_array().map(<[Value]>::to_vec)).unwrap()
    }

    /// A list of texts; empty if the argument is missing.
    pub fn texts(&mut self, name: &str) -> Vec<String> {
        let texts = if self.given(name) { self.list(name) } else { Vec::new() };
        let texts = texts.into_iter();
        texts.map(|text| text.as_str().expect("a list of texts").to_owned()).collect()
    }

    /// The options of the operations on the records about a person.
    pub fn subject_options(&mut self) -> blockdb::SubjectOptions {
        blockdb::SubjectOptions {
            tenant: self.text("tenant"),
            on: self.texts("on"),
            all_revisions: self.flag("all_revisions").unwrap_or_default(),
            dry_run: self.flag("dry_run").unwrap_or_default(),
            cursor: self.text("cursor"),
        }
    }

    /// The description of groups: all remaining arguments.
    pub fn groups(&mut self) -> Aggregate {
        let query: Object = self.rest().collect();
        Document::from_value(&query).unwrap().deserialize().expect("the arguments of aggregate")
    }

    /// A sequence number, a time, or a log position as text.
    pub fn place(&mut self, name: &str) -> LogBound {
        let place = self.take(name, |value| match value {
            Value::Timestamp(time) => Some(LogBound::Place(LogPosition::Time(*time))),
            Value::String(word) => Some(LogBound::parse(word).expect("a place")),
            value => value.as_i64().map(|seq| LogBound::Place(LogPosition::Seq(seq as u64))),
        });
        place.unwrap_or_default()
    }

    /// The moment in `as_of` or `as_of_seq`.
    pub fn moment(&mut self) -> LogBound {
        let time = self.text("as_of");
        LogBound::moment(time.as_deref(), self.number("as_of_seq")).expect("a moment")
    }

    pub fn document(&mut self) -> Document {
        Document::from_value(&self.object("document").expect("needs a document")).unwrap()
    }

    /// An item of the form `{"key"?, "document"}`.
    pub fn item(&mut self) -> Keyed {
        Keyed { key: self.text("key"), document: self.document() }
    }

    pub fn range(&mut self) -> KeyRange {
        let prefix = self.text("prefix").unwrap_or_default();
        let reverse = self.flag("reverse").unwrap_or_default();
        KeyRange::between(&prefix, self.text("start"), self.text("end"), reverse)
    }

    pub fn transaction(&mut self) -> TransactionOptions {
        let default = TransactionOptions::default();
        TransactionOptions {
            read_only: self.flag("read_only").unwrap_or(default.read_only),
            timeout_ms: self.number("timeout_ms").unwrap_or(default.timeout_ms),
            lock_timeout_ms: self.number("lock_timeout_ms").unwrap_or(default.lock_timeout_ms),
        }
    }
}
