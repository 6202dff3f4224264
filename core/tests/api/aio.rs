//! The API for async code. No runtime runs these tests, because the API needs none.

#![allow(clippy::unwrap_used)] // A panic fails the test.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use blockdb::{
    ChangeKind, Code, CollectionOptions, Error, FindQuery, Record, Result, TransactionOptions, aio,
    doc,
};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a future on this thread. It must be `Send`, as web frameworks require.
fn block_on<T>(future: impl Future<Output = T> + Send) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(value) => return value,
            Poll::Pending => thread::park(),
        }
    }
}

/// Polls a future once and drops it, as a timeout does.
fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// The next item, as adapters of other crates read it.
async fn next_item<S: futures_core::Stream + Unpin + Send>(stream: &mut S) -> Option<S::Item> {
    poll_fn(|context| Pin::new(&mut *stream).poll_next(context)).await
}

/// A database whose collection `numbers` has the keys 000, 001, … with their number in the field `n`.
async fn numbers_fixture(count: usize) -> Result<(aio::Db, aio::Collection)> {
    let db = aio::Db::open(":memory:").await?;
    let numbers = db.create_collection("numbers", CollectionOptions::new().revisions(true)).await?;
    let items: Vec<_> = (0..count).map(|n| (format!("{n:03}"), doc! { "n": n })).collect();
    numbers.insert_many(items).await?;
    Ok((db, numbers))
}

fn record_keys(records: &[Record]) -> Vec<&str> {
    records.iter().map(|record| record.key.as_str()).collect()
}

#[test]
fn queries_and_scans_take_the_builders_of_the_blocking_api() -> Result<()> {
    block_on(async {
        let (_db, numbers) = numbers_fixture(5).await?;
        let earlier_record = numbers.get("004").await?.unwrap();
        numbers.insert(("005", doc! { "n": 5 })).await?;

        let large_numbers = numbers.find(doc! { "n": { "$gte": 2 } })?.sort("-n")?;
        assert_eq!(
            record_keys(&large_numbers.clone().skip(1).limit(2).all().await?),
            ["004", "003"]
        );
        assert_eq!(large_numbers.clone().as_of(&earlier_record).first().await?.unwrap().key, "004");
        assert_eq!(large_numbers.count().await?, 4);
        assert_eq!(large_numbers.explain().await?.records_found, 4);
        let cursor = large_numbers.page(3, None).await?.next_cursor;
        assert_eq!(record_keys(&large_numbers.page(3, cursor.as_deref()).await?.records), ["002"]);

        let last_two = numbers.scan(.., None).reverse(true).as_of(&earlier_record).limit(2);
        assert_eq!(record_keys(&last_two.all().await?), ["004", "003"]);
        assert_eq!(
            numbers.diff(&earlier_record, None).first().await?.unwrap().kind,
            ChangeKind::Added
        );

        let query_stream: aio::Stream = numbers.find(FindQuery::matching(doc! { "n": 1 })?);
        assert_eq!(record_keys(&query_stream.all().await?), ["001"]);
        assert_eq!(aio::Collection::from(numbers.blocking()).count().await?, 6);
        Ok(())
    })
}

#[test]
fn a_stream_refuses_an_option_that_it_cannot_apply() -> Result<()> {
    block_on(async {
        let (_db, numbers) = numbers_fixture(3).await?;
        let mut started_stream = numbers.scan(.., None);
        started_stream.next().await.unwrap()?;
        for stream in [started_stream, numbers.revisions(None, None)] {
            let mut reversed = stream.reverse(true);
            assert_eq!(reversed.next().await.unwrap().unwrap_err().code(), Code::InvalidArgument);
            assert!(reversed.next().await.is_none());
        }
        Ok(())
    })
}

#[test]
fn more_streams_can_wait_than_there_are_threads() -> Result<()> {
    // BlockDB starts at most 1,024 threads for calls, and a page has at most 256 records.
    const STREAMS: usize = 1100;
    block_on(async {
        let (_db, numbers) = numbers_fixture(300).await?;
        let mut scans = Vec::new();
        let mut watches = Vec::new();
        for _ in 0..STREAMS {
            let mut scan = numbers.scan(.., None);
            assert_eq!(next_item(&mut scan).await.unwrap()?.key, "000");
            scans.push(scan);
            let mut watch = numbers.watch(None).await?;
            assert!(poll_once(watch.next()).is_pending());
            watches.push(watch);
        }

        numbers.insert(("new", doc! {})).await?;
        for watch in &mut watches {
            assert_eq!(next_item(watch).await.unwrap()?.into_record().unwrap().key, "new");
        }
        let rest = scans.pop().unwrap().all().await?;
        assert_eq!(rest.len(), 299, "a scan keeps its snapshot");
        Ok(())
    })
}

#[test]
fn a_dropped_next_loses_no_record() -> Result<()> {
    block_on(async {
        let (_db, numbers) = numbers_fixture(600).await?;
        let mut scan = numbers.scan(.., None);
        for n in 0..600 {
            let record = match poll_once(scan.next()) {
                Poll::Ready(record) => record,
                Poll::Pending => scan.next().await,
            };
            assert_eq!(record.unwrap()?.key, format!("{n:03}"));
        }
        assert!(scan.next().await.is_none());
        Ok(())
    })
}

#[test]
fn a_collection_in_a_transaction_reads_its_own_writes() -> Result<()> {
    block_on(async {
        let (db, numbers) = numbers_fixture(2).await?;
        let tx = db.begin(TransactionOptions::default()).await?;
        let tx_numbers = tx.collection("numbers");
        tx_numbers.insert(("002", doc! { "n": 2 })).await?;
        tx_numbers.put("000", doc! { "n": 9 }, Some(1)).await?;

        assert_eq!(record_keys(&tx_numbers.scan("001"..).all().await?), ["001", "002"]);
        assert_eq!(
            record_keys(&tx_numbers.find(doc! {})?.sort("n")?.skip(1).all().await?),
            ["002", "000"]
        );
        assert_eq!((tx_numbers.count().await?, numbers.count().await?), (3, 2));
        assert_eq!(tx.commit().await?.records.len(), 2);
        Ok(())
    })
}

/// An error of a program. It does not reveal its cause, as that of a web framework may not.
#[derive(Debug, PartialEq)]
enum AppError {
    Refused,
    Database,
}

impl From<Error> for AppError {
    fn from(_: Error) -> Self {
        AppError::Database
    }
}

#[test]
fn an_own_error_rolls_back_and_is_returned_after_one_attempt() -> Result<()> {
    block_on(async {
        let (db, numbers) = numbers_fixture(0).await?;
        let mut attempts = 0;
        let refused_transaction = db.try_transaction(|tx| {
            attempts += 1;
            async move {
                tx.collection("numbers").insert(doc! {}).await?;
                Err::<(), _>(AppError::Refused)
            }
        });
        assert_eq!(refused_transaction.await, Err(AppError::Refused));
        assert_eq!((attempts, numbers.count().await?), (1, 0));
        Ok(())
    })
}

#[test]
fn an_aborted_transaction_runs_again_whatever_error_it_returns() -> Result<()> {
    /// Locks the two keys in this order. In its first attempt, it waits in between until the other thread has its first lock.
    async fn put_in_order(
        tx: aio::Transaction,
        keys: [&str; 2],
        barrier: Option<&std::sync::Barrier>,
    ) -> Result<(), AppError> {
        let numbers = tx.collection("numbers");
        numbers.put(keys[0], doc! {}, None).await?;
        if let Some(barrier) = barrier {
            barrier.wait();
        }
        numbers.put(keys[1], doc! {}, None).await?;
        Ok(())
    }

    let (db, numbers) = block_on(numbers_fixture(2))?;
    let barrier = std::sync::Barrier::new(2);
    let run = |keys| {
        let mut first_attempt_barrier = Some(&barrier);
        let options = TransactionOptions::default().timeout_ms(120_000).lock_timeout_ms(120_000);
        block_on(db.try_transaction_with(options, |tx| {
            put_in_order(tx, keys, first_attempt_barrier.take())
        }))
    };
    thread::scope(|scope| {
        let other = scope.spawn(|| run(["000", "001"]));
        assert_eq!(run(["001", "000"]), Ok(()));
        assert_eq!(other.join().unwrap(), Ok(()));
    });
    assert_eq!(numbers.blocking().history("000")?.len(), 3);
    Ok(())
}

#[test]
#[should_panic(expected = "the items have failed")]
fn a_panic_of_the_items_of_a_bulk_insert_reaches_the_caller() {
    let (_db, numbers) = block_on(numbers_fixture(0)).unwrap();
    let items = std::iter::repeat_with(|| -> blockdb::Document { panic!("the items have failed") });
    block_on(numbers.insert_many(items)).unwrap();
}
