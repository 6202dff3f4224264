//! The client of a server's database: its connections, and the ids of its writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::api::find::FindQuery;
use crate::api::operation::aggregation::AggregateRecords;
use crate::api::operation::{Control, perform};
use crate::api::place::LogBound;
use crate::client::dialing::Dial;
use crate::client::greeting::{greet, greeting};
use crate::client::identity::split_database;
use crate::client::reads::Reads;
use crate::client::security::Security;
use crate::client::shared::SharedCalls;
use crate::client::transport::{Repeat, Transport, ask};
use crate::client::verified::Searched;
use crate::document::{Object, Timestamp, Value};
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::host::{Random, suspension};
use crate::query::Aggregate;

/// The client of a server's database.
#[derive(Debug)]
pub struct Remote {
    /// The connections, which transactions, feeds and iterators share with this client.
    pub(super) transport: Arc<Transport>,
    /// The queues that batch single requests of concurrent callers.
    pub(super) shared: Arc<SharedCalls>,
    /// Whether the server is known to read earlier states ([`Remote::require_as_of`]).
    reads_past: AtomicBool,
    /// Whether the server is known to search all revisions.
    reads_revisions: AtomicBool,
    /// The erasures that the last verified scan has found. The next one often continues it.
    pub(super) searched: Arc<Mutex<Option<Searched>>>,
}

impl Remote {
    /// Connects, and checks that a server responds. Waits up to `startup_timeout` for a server that is starting.
    pub fn connect(
        urls: &str,
        timeout: Duration,
        reads: Option<Reads>,
        security: &Security,
        random: &dyn Random,
        starts_within: Duration,
    ) -> Result<Remote> {
        let transport = Arc::new(Transport::new(urls, timeout, reads, security)?);
        let needs_leader = !matches!(reads, Some(Reads::Local | Reads::Session));
        let greeted = greet(&transport, needs_leader, starts_within)
            .and_then(|()| transport.compare_databases());
        let addresses =
            split_database(urls)?.0.split(',').map(|url| url.trim().trim_end_matches('/'));
        greeted.map_err(|error| match addresses.clone().any(|url| error.shows(url)) {
            true => error,
            false => error.note(format!("address: {urls}")),
        })?;
        Ok(Remote::over(transport, random))
    }

    /// Connects to the process that owns a shared folder. It has no network address.
    pub fn dialing(
        server: Arc<dyn Dial>,
        timeout: Duration,
        random: &dyn Random,
    ) -> Result<Remote> {
        let transport = Arc::new(Transport::dialing(server, timeout)?);
        greet(&transport, true, Duration::MAX)?;
        Ok(Remote::over(transport, random))
    }

    /// Like [`Remote::dialing`], but the first call connects.
    pub fn dialing_later(
        server: Arc<dyn Dial>,
        timeout: Duration,
        random: &dyn Random,
    ) -> Result<Remote> {
        Ok(Remote::over(Arc::new(Transport::dialing(server, timeout)?), random))
    }

    pub(super) fn over(transport: Arc<Transport>, random: &dyn Random) -> Remote {
        transport.writes.draw_client(random);
        let shared = Arc::default();
        let searched = Arc::default();
        let reads_past = AtomicBool::new(false);
        let reads_revisions = AtomicBool::new(false);
        Remote { transport, shared, reads_past, reads_revisions, searched }
    }

    /// The same client, for an iterator that makes further calls.
    pub(super) fn share(&self) -> Remote {
        Remote {
            transport: self.transport.clone(),
            shared: self.shared.clone(),
            reads_past: AtomicBool::new(false),
            reads_revisions: AtomicBool::new(false),
            searched: self.searched.clone(),
        }
    }

    /// Fails if the server is older than queries for an earlier moment.
    pub(super) fn require_as_of(&self, name: &str, as_of: LogBound) -> Result<()> {
        if as_of == LogBound::Open {
            return Ok(());
        }
        let query = Aggregate::new().as_of(Timestamp::from_micros(0));
        self.require(name, &self.reads_past, query, "read an earlier point in time")
    }

    /// Fails if the server is older than an option of `query`.
    pub(super) fn require_options(&self, name: &str, query: &FindQuery) -> Result<()> {
        if query.all_revisions {
            let query = Aggregate::new().all_revisions(true);
            self.require(name, &self.reads_revisions, query, "search all revisions")?;
        }
        self.require_as_of(name, query.as_of)
    }

    /// Fails if the server does not know the option that `query` has. It would ignore the option in a request for records,
    /// and return the newest state. In an aggregation it refuses the unknown field, so the client asks for one that reads
    /// no records.
    fn require(
        &self,
        name: &str,
        is_known: &AtomicBool,
        query: Aggregate,
        what: &str,
    ) -> Result<()> {
        if is_known.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut nothing = Object::new();
        nothing.insert("$key", Object::from_iter([("$in", Vec::<Value>::new())]));
        let asked = AggregateRecords { collection: name.to_owned(), query: query.filter(nothing) };
        // The response is remembered, so this must not run again because of a wait.
        suspension::blocking(|| perform(self, &asked, &Control::default())).map_err(|error| {
            match error.code() {
                Code::InvalidArgument => Error::new(
                    Code::Unsupported,
                    format!("the server is older than this client and cannot {what}; upgrade the server first"),
                ),
                _ => error,
            }
        })?;
        is_known.store(true, Ordering::Release);
        Ok(())
    }

    /// Gets the current position in the log of a cluster, because the responses in a stream do not include it.
    pub(super) fn note_written(&self) {
        if self.transport.is_spread() {
            // If no node responds within the timeout, reads fail as well.
            let _ = ask!(self.transport, Repeat::Safe, list_collections, greeting());
        }
    }
}
