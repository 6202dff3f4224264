//! The four ways to insert refuse the same records with the same code, and a refusal writes nothing.

#![allow(clippy::unwrap_used)] // A test says by failing what was wrong.

use blockdb::api::group_insert::{InsertOutcome, InsertWithRequestId, insert_into_collection};
use blockdb::{
    Code, Collection, CollectionOptions, Db, Document, EraseOptions, IndexOptions, KeyedDocument,
    Options, Result, doc,
};

const NAME: &str = "events";

#[derive(Clone, Copy, Debug)]
enum InsertPath {
    Single,
    Grouped,
    Bulk,
    Transaction,
}

impl InsertPath {
    const ALL: [InsertPath; 4] =
        [InsertPath::Single, InsertPath::Grouped, InsertPath::Bulk, InsertPath::Transaction];

    fn insert(self, fixture: &Fixture, key: &str, document: Document) -> Result<()> {
        let item = (key.to_owned(), document);
        match self {
            InsertPath::Single => fixture.events.insert(item).map(drop),
            InsertPath::Bulk => fixture.events.insert_many([item]).map(drop),
            InsertPath::Transaction => fixture.db.transaction(|transaction| {
                transaction.collection(NAME).insert(item.clone()).map(drop)
            }),
            InsertPath::Grouped => {
                let (key, document) = item;
                let item = KeyedDocument { key: Some(key), document };
                let insert = InsertWithRequestId { item, request: None };
                let inserts = vec![(Ok(insert), None)];
                let database = fixture.db.database();
                match insert_into_collection(database, NAME, inserts, &|| Ok(())).remove(0) {
                    InsertOutcome::Done(result) => result.map(drop),
                    // A server does the same with an insert that its group leaves out.
                    InsertOutcome::Alone(insert) => fixture.events.insert(insert.item).map(drop),
                }
            }
        }
    }
}

/// A collection with the record `stored`.
struct Fixture {
    folder: tempfile::TempDir,
    db: Db,
    events: Collection,
}

impl Fixture {
    fn new() -> Fixture {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let events = db.create_collection(NAME, CollectionOptions::new()).unwrap();
        events.insert(("stored", doc! { "email": "ada@example.org" })).unwrap();
        Fixture { folder, db, events }
    }

    fn reopen(&mut self, options: Options) {
        self.db.close().unwrap();
        self.db = options.open(self.folder.path()).unwrap();
        self.events = self.db.collection(NAME);
    }

    fn create_index(&self, options: IndexOptions) {
        self.events.create_index("by_email", &["email"], options).unwrap();
    }

    /// The number of records, if the collection can still be read.
    fn count(&self) -> Option<u64> {
        self.events.count().ok()
    }
}

struct Refusal {
    cause: &'static str,
    prepare: fn(&mut Fixture),
    key: String,
    document: Document,
    code: Code,
}

impl Refusal {
    fn new(cause: &'static str, code: Code) -> Refusal {
        let document = doc! { "email": "bob@example.org" };
        Refusal { cause, prepare: |_| {}, key: "new".to_owned(), document, code }
    }

    fn after(self, prepare: fn(&mut Fixture)) -> Refusal {
        Refusal { prepare, ..self }
    }

    fn with_key(self, key: &str) -> Refusal {
        Refusal { key: key.to_owned(), ..self }
    }

    fn with_document(self, document: Document) -> Refusal {
        Refusal { document, ..self }
    }
}

fn refusals() -> Vec<Refusal> {
    vec![
        Refusal::new("the key is in memory", Code::DuplicateKey).with_key("stored"),
        Refusal::new("the key is on disk", Code::DuplicateKey)
            .with_key("stored")
            .after(|it| it.reopen(Options::default())),
        Refusal::new("the key is erased", Code::DuplicateKey).with_key("stored").after(|it| {
            let options = EraseOptions { reason: "a request".to_owned(), ..Default::default() };
            it.events.erase(&["stored"], &options).unwrap();
        }),
        Refusal::new("the key is empty", Code::InvalidArgument).with_key(""),
        Refusal::new("the key is too long", Code::TooLarge).with_key(&"k".repeat(1025)),
        Refusal::new("the key differs from its field", Code::InvalidArgument).after(|it| {
            it.db.drop_collection(NAME, false).unwrap();
            let options = CollectionOptions::new().key_field("email");
            it.events = it.db.create_collection(NAME, options).unwrap();
        }),
        Refusal::new("a unique value exists", Code::DuplicateKey)
            .with_document(doc! { "email": "ada@example.org" })
            .after(|it| it.create_index(IndexOptions { unique: true, ..Default::default() })),
        Refusal::new("a value is too long for an index", Code::TooLarge)
            .with_document(doc! { "email": "e".repeat(100_000) })
            .after(|it| it.create_index(IndexOptions::default())),
        Refusal::new("the schema is violated", Code::SchemaViolation)
            .with_document(doc! { "email": 7 })
            .after(|it| {
                let schema = doc! { "properties": { "email": { "type": "string" } } };
                it.events.set_schema(&schema).unwrap();
            }),
        Refusal::new("the collection is dropped", Code::CollectionNotFound).after(|it| {
            it.db.drop_collection(NAME, false).unwrap();
        }),
        Refusal::new("the database is read-only", Code::ReadOnly)
            .after(|it| it.reopen(Options::default().read_only(true))),
        Refusal::new("the database is closed", Code::Closed).after(|it| it.db.close().unwrap()),
    ]
}

#[test]
fn each_way_to_insert_stores_a_valid_record() {
    let fixture = Fixture::new();
    for path in InsertPath::ALL {
        let key = format!("{path:?}");
        path.insert(&fixture, &key, doc! { "n": 1 }).unwrap();
        assert_eq!(fixture.events.get(&key).unwrap().unwrap().document, doc! { "n": 1 });
    }
}

#[test]
fn each_way_to_insert_gives_the_same_refusals() {
    let mut differences = Vec::new();
    for refusal in refusals() {
        let mut fixture = Fixture::new();
        (refusal.prepare)(&mut fixture);
        let count_before = fixture.count();
        for path in InsertPath::ALL {
            let result = path.insert(&fixture, &refusal.key, refusal.document.clone());
            if result.as_ref().err().map(|error| error.code()) != Some(refusal.code) {
                differences.push(format!("{}, {path:?}: {result:?}", refusal.cause));
            }
            assert_eq!(fixture.count(), count_before, "{}, {path:?}", refusal.cause);
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}
