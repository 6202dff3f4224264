//! Transactions of the embedded engine, as an implementation of [`engine::Session`].

use std::sync::Arc;

use crate::api::engine::{self, Records};
use crate::api::find::{FindQuery, ParsedQuery};
use crate::api::range::Keyed;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::retries::{Pace, is_abort};
use crate::api::transaction::CommitInfo;
use crate::database::Database;
use crate::document::{Document, Timestamp};
use crate::embedded::ended::Ended;
use crate::embedded::named;
use crate::embedded::target::Target;
use crate::error::Result;
use crate::host::suspension::{self, repeatable};
use crate::query::Projection;
use crate::shard::entry::Actor;
use crate::shard::operations::Counted;
use crate::shard::read::KeyRange;
use crate::shard::state::View;
use crate::transaction::locks::{Mode, Owner};
use crate::transaction::{Expect, Merged, Session, TransactionOptions, TransactionState};

/// An open transaction, with the options that it was begun with.
#[derive(Debug)]
pub struct EmbeddedSession {
    database: Arc<Database>,
    pub session: Arc<Session>,
    options: TransactionOptions,
    actor: Actor,
}

/// Begins a transaction. Its records name `actor`. `lock_owner` comes from the previous attempt, if there was one.
pub fn begin(
    database: &Arc<Database>,
    options: TransactionOptions,
    actor: &Actor,
    owner: Option<Owner>,
) -> Result<Box<dyn engine::Session>> {
    match options.read_only {
        true => database.check_open()?,
        false => database.check_writable()?,
    }
    let shard = &database.shard;
    let locks = &database.locks;
    let session = Session::begin(shard, locks, options, actor.clone(), owner)?;
    Ok(Box::new(EmbeddedSession {
        database: database.clone(),
        session,
        options,
        actor: actor.clone(),
    }))
}

impl EmbeddedSession {
    /// Begins the part that the transaction `id` has in one group of a cluster.
    #[cfg(all(feature = "cluster", feature = "client"))]
    pub fn branch(
        database: &Arc<Database>,
        id: [u8; 16],
        options: TransactionOptions,
        actor: Actor,
    ) -> Result<Self> {
        database.check_open()?;
        let session = Session::begin_as(
            Some(id),
            &database.shard,
            &database.locks,
            options,
            actor.clone(),
            None,
        )?;
        Ok(EmbeddedSession { database: database.clone(), session, options, actor })
    }

    fn on<'a>(&'a self, name: &'a str) -> Target<'a> {
        Target { database: &self.database, name, actor: &self.actor }
    }

    fn view(&self, name: &str) -> Result<View> {
        self.database.check_open()?;
        self.session.view(name)
    }

    fn write(&self, name: &str, item: Keyed, expect: Expect, kind: Counted) -> Result<String> {
        let target = self.on(name);
        let view = target.writable_in_transaction()?;
        let item = target.item(&view, item)?;
        view.check_gaps_stay(&item.key, &item.document)?;
        let key = item.key.clone();
        let write = || self.session.write(&view, item, expect);
        repeatable(|| target.counted(&view, kind, write))?;
        Ok(key)
    }

    /// Runs a call that returns records.
    fn read<T>(
        &self,
        name: &str,
        kind: Counted,
        read: impl FnOnce(&View) -> Result<T>,
    ) -> Result<T> {
        let view = self.view(name)?;
        repeatable(|| {
            if !suspension::is_resumed() {
                view.collection.operations.count(kind);
            }
            read(&view)
        })
    }
}

impl engine::Session for EmbeddedSession {
    fn id(&self) -> String {
        self.session.id().to_string()
    }

    fn state(&self) -> TransactionState {
        self.session.state()
    }

    fn started_at(&self) -> Timestamp {
        Timestamp::from_micros(self.session.begun_us())
    }

    fn insert(&self, name: &str, item: Keyed) -> Result<String> {
        self.write(name, item, Expect::New, Counted::Insert)
    }

    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expect: Option<u64>,
    ) -> Result<String> {
        let item = Keyed { key: Some(key.to_owned()), document };
        self.write(name, item, Expect::Revision(expect), Counted::Put)
    }

    fn get(&self, name: &str, key: &str, for_update: bool) -> Result<Option<Record>> {
        let view = self.view(name)?;
        let mode = if for_update { Mode::Exclusive } else { Mode::Shared };
        let get = || self.session.get(&view, key, mode);
        match repeatable(|| self.on(name).counted(&view, Counted::Get, get))? {
            Some(leaf) => Record::within(name, leaf),
            None => Ok(None),
        }
    }

    fn scan(&self, name: &str, range: &KeyRange, limit: Option<u64>) -> Result<Records> {
        let ended = Ended::of(&self.view(name)?)?;
        let limit_before = ended.limit_before(limit);
        let scan = |view: &View| self.session.scan(view, range, limit_before);
        let merged = self.read(name, Counted::Scan, scan)?;
        let read = Read { merged, name: name.to_owned(), projection: Projection::all() };
        Ok(ended.leave_out(read, limit))
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        let ParsedQuery { search, projection, .. } = query.parse()?;
        let find = |view: &View| self.session.find(view, &*Ended::query_in(view, &search)?);
        let merged = self.read(name, Counted::Find, find)?;
        Ok(Box::new(Read { merged, name: name.to_owned(), projection }))
    }

    fn count(&self, name: &str, query: &FindQuery) -> Result<u64> {
        let search = query.parse()?.search;
        let view = self.view(name)?;
        let query = Ended::query_in(&view, &search)?;
        repeatable(|| self.session.count(&view, &query))
    }

    fn commit(&self, told: bool, request: Option<&RequestId>) -> Result<Option<CommitInfo>> {
        self.database.check_open()?;
        // To repeat the request, the caller asks for the stored result, because a transaction commits only
        // once.
        let mark = request.map(|id| named::mark(id, &[]));
        let commit = repeatable(|| self.session.commit(mark))?;
        Ok(told.then(|| CommitInfo::of(self.id(), commit)))
    }

    fn rollback(&self) {
        self.session.rollback();
    }

    fn was_aborted(&self) -> bool {
        self.session.failure().is_some_and(is_abort)
    }

    fn again(&self) -> Result<Box<dyn engine::Session>> {
        begin(&self.database, self.options, &self.actor, Some(self.session.take_owner()))
    }

    fn pace(&self) -> Pace {
        Pace::of(&self.database.shard.env.host)
    }

    fn enter(&self) {
        self.session.enter();
    }

    fn leave(&self) {
        self.session.leave();
    }
}

/// Records read within a transaction.
struct Read {
    merged: Merged,
    name: String,
    projection: Projection,
}

impl Iterator for Read {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let record = self.merged.next()?.and_then(|leaf| {
                let record = Record::within(&self.name, leaf)?;
                record.map(|record| record.showing(&self.projection)).transpose()
            });
            match record.transpose() {
                Some(record) => return Some(record),
                None => continue,
            }
        }
    }
}
