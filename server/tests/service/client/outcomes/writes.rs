//! Each kind of write, with and without a name.

use std::ops::Range;
use std::sync::Barrier;
use std::time::Duration;

use blockdb::api::BulkInput;
use blockdb::{
    BulkResult, Db, Document, InsertMany, KeyedDocument, OperationList, RequestId, Result,
    Transaction, TransactionOptions, doc,
};
use blockdb_test_support::wait;

/// The collection whose records are checked.
pub const COLLECTION: &str = "writes";
/// The collection for writes that only prepare a client.
pub const WARM_UP_COLLECTION: &str = "warm_up";

const CONCURRENT_CALLERS: u64 = 6;
const BULK_BATCHES: u64 = 5;
const BULK_BATCH_ITEMS: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Insert,
    /// Several threads insert at once, so their client sends the inserts in shared calls.
    ConcurrentInserts,
    Put,
    Update,
    /// A transaction with a function.
    Function,
    /// A transaction that its caller begins and commits.
    Explicit,
    List,
    InsertMany,
}

/// A kind of write, and whether its caller names it.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    pub kind: Kind,
    pub is_named: bool,
}

/// A call that has ended.
#[derive(Debug)]
pub struct Call {
    /// The marks of its documents, in their order.
    pub marks: Range<u64>,
    /// The text of a result that must be the same for each repeat. It is empty if the call has no such result.
    pub result: Result<String>,
    /// How often the caller's code has run in a transaction.
    pub run_count: u32,
}

/// Adds the name of a write to the calls that it makes.
pub struct Caller<'a> {
    pub db: &'a Db,
    pub collection: &'a str,
    pub id: Option<RequestId>,
}

pub fn marked(mark: u64) -> Document {
    doc! { "mark": mark as i64 }
}

impl Write {
    /// All kinds without a name, and with one if they can have it.
    pub fn all() -> Vec<Write> {
        use Kind::{ConcurrentInserts, Explicit, Function, Insert, List, Put, Update};
        let mut all = vec![Write { kind: Kind::InsertMany, is_named: false }];
        for kind in [Insert, ConcurrentInserts, Put, Update, Function, Explicit, List] {
            all.extend([false, true].map(|is_named| Write { kind, is_named }));
        }
        all
    }

    /// Makes the write. Each time, it has the same marks and names.
    pub fn run(self, db: &Db) -> Vec<Call> {
        self.run_in(db, COLLECTION, "write")
    }

    /// Makes the write in `collection`, with names that begin with `name`.
    pub fn run_in(self, db: &Db, collection: &str, name: &str) -> Vec<Call> {
        let call = |mark: u64| {
            let id = RequestId::from_name(&format!("{name}-{mark}")).unwrap();
            Caller { db, collection, id: self.is_named.then_some(id) }.call(self.kind, mark)
        };
        if self.kind != Kind::ConcurrentInserts {
            return vec![call(0)];
        }
        at_once(CONCURRENT_CALLERS, call)
    }
}

/// Calls `work` with the numbers below `count`, each on a thread of its own.
pub fn at_once<T: Send>(count: u64, work: impl Fn(u64) -> T + Sync) -> Vec<T> {
    let start = Barrier::new(count as usize);
    let work_after_start = |number| {
        start.wait();
        work(number)
    };
    std::thread::scope(|scope| {
        let spawn = |number| scope.spawn(move || work_after_start(number));
        let threads: Vec<_> = (0..count).map(spawn).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

impl Caller<'_> {
    /// Makes one call, whose marks begin with `mark`.
    pub fn call(&self, kind: Kind, mark: u64) -> Call {
        let mark_count = match kind {
            Kind::Insert | Kind::ConcurrentInserts | Kind::Put | Kind::Update => 1,
            Kind::Function | Kind::Explicit | Kind::List => 2,
            Kind::InsertMany => BULK_BATCHES * BULK_BATCH_ITEMS,
        };
        let marks = mark..mark + mark_count;
        let mut run_count = 0;
        let mut insert_all = |tx: &Transaction| {
            run_count += 1;
            let collection = tx.collection(self.collection);
            marks.clone().try_for_each(|mark| collection.insert(marked(mark)).map(drop))
        };
        let result = match kind {
            Kind::Insert | Kind::ConcurrentInserts => self.insert(mark),
            Kind::Put => self.put(mark),
            Kind::Update => self.update(mark, &mut run_count),
            Kind::Function => self.transaction(insert_all).map(|()| String::new()),
            Kind::Explicit => self.begin().and_then(|tx| {
                insert_all(&tx)?;
                tx.commit().map(|_| String::new())
            }),
            Kind::List => self.list(marks.clone()),
            Kind::InsertMany => self.insert_many(marks.clone()).map(|_| String::new()),
        };
        Call { marks, result, run_count }
    }

    fn insert(&self, mark: u64) -> Result<String> {
        let collection = self.db.collection(self.collection);
        let record = match &self.id {
            Some(id) => collection.insert_once(marked(mark), id),
            None => collection.insert(marked(mark)),
        };
        Ok(format!("{:?}", record?))
    }

    fn put(&self, mark: u64) -> Result<String> {
        let collection = self.db.collection(self.collection);
        let key = format!("key-{mark}");
        let record = match &self.id {
            Some(id) => collection.put_once(&key, marked(mark), None, id),
            None => collection.put(&key, marked(mark), None),
        };
        Ok(format!("{:?}", record?))
    }

    fn update(&self, mark: u64, run_count: &mut u32) -> Result<String> {
        let collection = self.db.collection(self.collection);
        let key = format!("key-{mark}");
        let change = |_| {
            *run_count += 1;
            Ok(marked(mark))
        };
        let record = match &self.id {
            Some(id) => collection.update_once(&key, Some(doc! {}), id, change),
            None => collection.update_or(&key, doc! {}, change),
        };
        Ok(format!("{:?}", record?))
    }

    fn transaction(&self, body: impl FnMut(&Transaction) -> Result<()>) -> Result<()> {
        match &self.id {
            Some(id) => self.db.transaction_once(id, body),
            None => self.db.transaction(body),
        }
    }

    fn begin(&self) -> Result<Transaction> {
        match &self.id {
            Some(id) => self.db.begin_once(TransactionOptions::default(), id),
            None => self.db.begin(TransactionOptions::default()),
        }
    }

    fn list(&self, marks: Range<u64>) -> Result<String> {
        let mut list = OperationList::default();
        marks.for_each(|mark| list.insert(self.collection, marked(mark)));
        let results = match &self.id {
            Some(id) => self.db.run_once(&list, TransactionOptions::default(), id),
            None => self.db.run(&list, TransactionOptions::default()),
        };
        Ok(format!("{:?}", results?))
    }

    /// Sends each batch in a message of its own. The source is slow, so that a fault can leave items unsent.
    fn insert_many(&self, marks: Range<u64>) -> Result<BulkResult> {
        let batches = marks.step_by(BULK_BATCH_ITEMS as usize).flat_map(|first| {
            wait::let_time_pass(Duration::from_millis(3));
            let item = |mark| BulkInput::Item(KeyedDocument::of(marked(mark)));
            (first..first + BULK_BATCH_ITEMS).map(item).chain([BulkInput::Pause])
        });
        let collection = self.db.collection(self.collection);
        collection.insert_bulk_input(batches, InsertMany::default(), &mut |_, _| {})
    }
}
