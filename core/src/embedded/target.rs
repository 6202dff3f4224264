//! Reads and writes the records of one collection, which is looked up by name for each call.

use std::sync::Arc;

use crate::api::engine::{Records, Visit};
use crate::api::info::BlockInfo;
use crate::api::place::{LogBound, Place, Span};
use crate::api::range::{IntoItem, Keyed};
use crate::api::record::{Record, RecordRef};
use crate::api::request::RequestId;
use crate::collection::name::is_reserved;
use crate::collection::{CollectionOptions, DEFAULT_NAME};
use crate::database::Database;
use crate::document::{Document, Timestamp, key_from_value, validate_key};
use crate::embedded::ended::Ended;
use crate::embedded::horizon::Horizon;
use crate::embedded::named;
use crate::embedded::places::{first_after, first_behind};
use crate::error::{Code, Error, Result};
use crate::host::suspension::{self, repeatable};
use crate::host::{quick, supervision};
use crate::shard::entry::Actor;
use crate::shard::entry::requests::{Answer, Mark};
use crate::shard::operations::Counted;
use crate::shard::read::{KeyRange, Leaves};
use crate::shard::state::View;
use crate::shard::two_phase::Reach;
use crate::transaction::{Caller, Expect, Item, Written, write_one};

/// The name of a collection, with the database and the user of the call.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The database that is searched for the collection.
    pub database: &'a Arc<Database>,
    /// The name. The collection may not exist.
    pub name: &'a str,
    /// The user recorded as the writer of records.
    pub actor: &'a Actor,
}

impl Target<'_> {
    /// Returns the newest state of the collection.
    pub fn view(&self) -> Result<View> {
        self.database.check_open()?;
        self.database.shard.current().by_name(self.name).cloned()
    }

    /// Returns the view for reading the keys in `scope`. If a transaction over several shards has prepared writes to
    /// them, waits until it is resolved.
    pub fn settled(&self, reach: Reach<'_>) -> Result<View> {
        self.database.check_open()?;
        self.database.shard.readers().settled_view(self.name, reach)
    }

    /// [`CollectionRef::resolved_view`] for a read that ends at `until`. The records of a prepared transaction get
    /// later times and positions than all applied entries. So a read that ends within these entries does not wait.
    fn settled_until(&self, reach: Reach<'_>, until: LogBound) -> Result<View> {
        if until == LogBound::Open {
            return self.settled(reach);
        }
        self.database.check_open()?;
        let state = self.database.shard.snapshot();
        let view = state.by_name(self.name)?;
        let is_applied = match until {
            LogBound::Open => false,
            LogBound::Place(Place::Time(time)) => time.micros() <= state.last_time_us,
            LogBound::Place(Place::Seq(seq)) | LogBound::Record { seq, .. } => seq < view.end_seq,
            LogBound::Event(mark) => mark.seq < view.end_seq,
        };
        if is_applied { Ok(view.clone()) } else { self.settled(reach) }
    }

    /// Returns the view for reading `scope` in the newest state or at an earlier moment: after the commit of the
    /// record `as_of`, or after all records committed up to its time. Errors: `precondition_failed` if the log has no
    /// such record, and `unavailable` if this node may lack records of that moment.
    pub fn settled_as_of(&self, reach: Reach<'_>, as_of: LogBound) -> Result<View> {
        let horizon = Horizon::of(&self.database.shard, as_of);
        let newest = self.settled_until(reach, as_of)?;
        if as_of == LogBound::Open {
            return Ok(newest);
        }
        if let LogBound::Place(Place::Time(time)) = as_of
            && newest.descriptor.settings.is_followed()
        {
            let end_seq = newest.end_in_source(time)?;
            horizon.map_or(Ok(()), |horizon| horizon.check(&newest, as_of, end_seq))?;
            return Ok(newest.before(end_seq));
        }
        let name = &self.name;
        let end_seq = first_after(self.database, &newest, as_of, newest.end_seq);
        let end_seq = end_seq.map_err(|error| match error.code() {
            Code::PreconditionFailed => Error::new(
                Code::PreconditionFailed,
                format!("the log of collection {name:?} has no record {as_of}"),
            ),
            _ => error,
        })?;
        match end_seq <= newest.end_seq {
            true => {
                let end_seq = newest.end_of_commit(end_seq)?;
                horizon.map_or(Ok(()), |horizon| horizon.check(&newest, as_of, end_seq))?;
                Ok(newest.before(end_seq))
            }
            // Another process writes, or has written since this one opened the folder.
            false => Err(Error::new(
                Code::Unavailable,
                format!(
                    "record {as_of} of collection {name:?} is not visible yet; open the database again"
                ),
            )),
        }
    }

    /// Returns the view for a write outside of transactions.
    pub fn writable(&self) -> Result<View> {
        let view = self.writable_in_transaction()?;
        view.descriptor.check_writer(|_| false)?;
        Ok(view)
    }

    /// Returns the view for writing. Creates the default collection on its first write.
    pub fn writable_in_transaction(&self) -> Result<View> {
        self.database.check_writable()?;
        if is_reserved(self.name) {
            return Err(Error::new(
                Code::PermissionDenied,
                format!("collection {:?} is reserved; only the database writes to it", self.name),
            ));
        }
        match self.view() {
            Err(error) if error.code() == Code::CollectionNotFound && self.name == DEFAULT_NAME => {
                let options = CollectionOptions::new().if_not_exists(true);
                self.database.create_collection(DEFAULT_NAME, &options, self.actor)
            }
            found => found,
        }
    }

    /// Determines the key of an item: the given one, the one in the key field, or a new one.
    pub fn item(&self, view: &View, item: impl IntoItem) -> Result<Item> {
        let (given, document) = item.into_item();
        let key = settle_key(view, self.database, given, &document)?;
        validate_key(&key)?;
        Ok(Item { key, document })
    }

    /// Runs `body` and counts it in the collection's statistics.
    pub fn counted<T>(
        &self,
        view: &View,
        operation: Counted,
        act: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        if suspension::is_resumed() {
            return act();
        }
        let clock = &*self.database.shard.env.host.clock;
        let begun_us = view.collection.operations.begin(operation, clock);
        let result = act();
        match quick::has_failed() {
            true => view.collection.operations.take_back(operation),
            false => view.collection.operations.end(operation, begun_us, clock),
        }
        result
    }

    /// Returns a record that was just written.
    pub fn record(&self, written: Written) -> Record {
        let Written { item, seq, revision, time_us, schema } = written;
        Record {
            collection: self.name.to_owned(),
            key: item.key,
            seq,
            revision,
            timestamp: Timestamp::from_micros(time_us),
            schema: Some(u64::from(schema)).filter(|version| *version > 0),
            transaction: None,
            actor: self.actor.as_deref().map(str::to_owned),
            document: item.document,
        }
    }

    /// Inserts one item. With an `id`, a repeated request returns the first result.
    pub fn insert(&self, item: Keyed, id: Option<&RequestId>) -> Result<Record> {
        let Some(id) = id else { return repeatable(|| self.insert_as(item, None)) };
        let mark = self.insert_mark(&item, id);
        let again = |answer: &Answer| named::record_of(self.database, answer);
        let insert = || self.insert_as(item, Some(mark));
        mark.once(&self.database.shard, id.wait_ms, again, insert)
    }

    /// The request id with a hash of the insert's content.
    pub fn insert_mark(&self, item: &Keyed, id: &RequestId) -> Mark {
        let key = item.key.as_deref().unwrap_or_default();
        let asked = [b"insert", self.name.as_bytes(), key.as_bytes(), item.document.as_bytes()];
        named::mark(id, &asked)
    }

    fn insert_as(&self, item: Keyed, request: Option<Mark>) -> Result<Record> {
        let view = self.writable()?;
        self.write(&view, Counted::Insert, self.item(&view, item)?, Expect::New, request)
    }

    /// Writes a record, and counts this as `operation`.
    fn write(
        &self,
        view: &View,
        operation: Counted,
        item: Item,
        expect: Expect,
        request: Option<Mark>,
    ) -> Result<Record> {
        let shard = &self.database.shard;
        let locks = &self.database.locks;
        let caller = Caller { actor: self.actor.clone(), request };
        let write =
            || write_one(shard, locks, view, item, expect, caller, suspension::check_wanted);
        self.counted(view, operation, write).map(|written| self.record(written))
    }

    /// Appends a revision. With an `id`, a repeated request returns the first result.
    pub fn put(
        &self,
        key: &str,
        document: Document,
        expect: Option<u64>,
        id: Option<&RequestId>,
    ) -> Result<Record> {
        let Some(id) = id else { return repeatable(|| self.put_as(key, document, expect, None)) };
        let expected = expect.map_or([0; 9], |expect| {
            let mut bytes = [1; 9];
            bytes[1..].copy_from_slice(&expect.to_le_bytes());
            bytes
        });
        let asked: [&[u8]; 5] =
            [b"put", self.name.as_bytes(), key.as_bytes(), document.as_bytes(), &expected];
        let mark = named::mark(id, &asked);
        let again = |answer: &Answer| named::record_of(self.database, answer);
        let put = || self.put_as(key, document, expect, Some(mark));
        mark.once(&self.database.shard, id.wait_ms, again, put)
    }

    fn put_as(
        &self,
        key: &str,
        document: Document,
        expect: Option<u64>,
        request: Option<Mark>,
    ) -> Result<Record> {
        self.put_to(&self.writable()?, key, document, expect, request)
    }

    /// Appends a revision to the collection of `view`, even if its name now belongs to another one.
    pub fn put_to(
        &self,
        view: &View,
        key: &str,
        document: Document,
        expect: Option<u64>,
        request: Option<Mark>,
    ) -> Result<Record> {
        let item = self.item(view, (key, document))?;
        self.write(view, Counted::Put, item, Expect::Revision(expect), request)
    }

    /// Returns revision `revision` of a key, or the newest one.
    pub fn get(&self, key: &str, revision: Option<u64>) -> Result<Option<Record>> {
        self.database.check_open()?;
        let reach = Reach::Key(key.as_bytes());
        let found = self.database.shard.readers().read_settled(self.name, reach, |view| {
            self.counted(view, Counted::Get, || view.get(key.as_bytes(), revision))
        })?;
        found.map_or(Ok(None), |leaf| Record::found(self.name, key, leaf))
    }

    /// [`CollectionRef::get`] in the newest state or in an earlier one. Also returns the view that was read.
    pub fn get_with_view(
        &self,
        key: &str,
        revision: Option<u64>,
        as_of: LogBound,
    ) -> Result<(View, Option<Record>)> {
        let view = self.settled_as_of(Reach::Key(key.as_bytes()), as_of)?;
        let found = self.counted(&view, Counted::Get, || view.get(key.as_bytes(), revision))?;
        let record = match found {
            Some(leaf) => Record::from_leaf(self.name, leaf)?,
            None => None,
        };
        Ok((view, record))
    }

    /// Returns the newest revisions of several keys from one snapshot. Erased records are missing.
    pub fn get_many(&self, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        let view = self.settled(Reach::Keys(keys))?;
        let one = |key: &&str| match view.get(key.as_bytes(), None)? {
            Some(leaf) if leaf.is_erased() => Ok(None),
            Some(leaf) => Record::from_leaf(self.name, leaf),
            None => Ok(None),
        };
        self.counted(&view, Counted::Get, || keys.iter().map(one).collect())
    }

    /// Returns all revisions of a key that are not erased.
    pub fn history(&self, key: &str) -> Result<Vec<Record>> {
        let view = self.settled(Reach::Key(key.as_bytes()))?;
        let leaves = view.history(key.as_bytes())?;
        let leaves = leaves.into_iter().filter(|leaf| !leaf.is_erased());
        let records = leaves.map(|leaf| Record::from_leaf(self.name, leaf));
        records.filter_map(Result::transpose).collect()
    }

    /// Returns the records in a range of keys.
    pub fn scan(&self, range: &KeyRange, limit: Option<u64>, as_of: LogBound) -> Result<Records> {
        self.scan_in(&self.settled_as_of(Reach::Range(range), as_of)?, range, limit)
    }

    /// Returns the records of `view` in a range of keys.
    pub fn scan_in(&self, view: &View, range: &KeyRange, limit: Option<u64>) -> Result<Records> {
        view.collection.operations.count(Counted::Scan);
        let name = self.name.to_owned();
        let ended = Ended::of(view)?;
        let mut leaves = view.scan(range).expecting(limit);
        let records =
            std::iter::from_fn(move || leaves.next_as(|leaf| Record::from_borrowed(&name, leaf)));
        Ok(ended.leave_out(records, limit))
    }

    /// Calls `visit` for the records in a range of keys.
    pub fn scan_each(
        &self,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
        visit: Visit<'_>,
    ) -> Result<()> {
        let view = self.settled_as_of(Reach::Range(range), as_of)?;
        view.collection.operations.count(Counted::Scan);
        let mut leaves = view.scan(range).expecting(limit);
        let ended = Ended::of(&view)?;
        let mut left = limit.unwrap_or(u64::MAX);
        while left > 0 {
            let visited = leaves.next_as(|leaf| {
                let record = RecordRef::of_leaf(self.name, leaf)?;
                match ended.marks(record.document)? {
                    true => Ok(0),
                    false => visit(record).map(|()| 1),
                }
            });
            match visited {
                Some(visited) => left -= visited?,
                None => break,
            }
        }
        Ok(())
    }

    /// Returns records in sequence order.
    pub fn changes(&self, span: Span) -> Result<Records> {
        self.changes_with_view(span).map(|(_, records)| records)
    }

    /// Like [`CollectionRef::changes`], but also returns the state at the end of the range.
    pub fn changes_with_view(&self, span: Span) -> Result<(View, Records)> {
        let horizon = Horizon::of(&self.database.shard, span.until);
        let view = self.settled_until(Reach::Collection, span.until)?;
        let from_seq = first_after(self.database, &view, span.after, 0)?;
        let end_seq = first_behind(self.database, &view, span.until, u64::MAX)?;
        horizon.map_or(Ok(()), |horizon| horizon.check(&view, span.until, end_seq))?;
        let changes = Changes { end_seq, ..Changes::new(&view, from_seq) };
        Ok((view.before(end_seq), Box::new(changes)))
    }

    /// Seals pending records, and returns the newest block.
    pub fn seal(&self) -> Result<Option<BlockInfo>> {
        self.database.check_writable()?;
        let view = self.view()?;
        self.database.shard.seal(view.collection.id)?;
        self.database.shard.sealer.wait_for_ledger(&self.database.shard, view.collection.id)?;
        match view.collection.ledger.position().blocks.checked_sub(1) {
            Some(newest) => self.block(newest).map(Some),
            None => Ok(None),
        }
    }

    /// Returns the header of a block. If the block is sealed but not in the ledger yet, waits for it: after a
    /// crash, the caller may have seen it before.
    pub fn block(&self, id: u64) -> Result<BlockInfo> {
        let collection = self.view()?.collection;
        let shard = &self.database.shard;
        let mut header = collection.ledger.header(id)?;
        if header.is_none() && !shard.env.read_only && id < collection.sealed_blocks() {
            let look = || collection.ledger.header(id);
            let write = || shard.write_blocks().map(drop);
            header = Some(shard.env.wait_for_workers("a block to be written", look, write)?);
        }
        let (header, hash) = header.ok_or_else(|| {
            Error::new(Code::NotFound, format!("collection {:?} has no block {id}", self.name))
        })?;
        Ok(BlockInfo::of(&header, &hash))
    }
}

/// Iterates over the records among a view's leaves, in sequence order.
pub struct Changes {
    name: String,
    view: View,
    leaves: Leaves,
    end_seq: u64,
    ended: bool,
}

impl Changes {
    /// Starts at `from_seq`.
    pub fn new(view: &View, from_seq: u64) -> Self {
        let name = view.descriptor.name.clone();
        let leaves = view.leaves(from_seq);
        let view = view.clone();
        Changes { name, view, leaves, end_seq: u64::MAX, ended: false }
    }
}

impl Iterator for Changes {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        loop {
            if let Err(error) = self.view.check_live().and_then(|()| supervision::check()) {
                self.ended = true;
                return Some(Err(error));
            }
            let leaf = match self.leaves.next()? {
                Ok(leaf) if leaf.seq >= self.end_seq => return None,
                Ok(leaf) if leaf.is_erased() => continue,
                Ok(leaf) => leaf,
                Err(error) => return Some(Err(error)),
            };
            if let Some(record) = Record::from_leaf(&self.name, leaf).transpose() {
                return Some(record);
            }
        }
    }
}

/// Returns the key of a document: the given one, the one in the key field, or a new one.
fn settle_key(
    view: &View,
    database: &Database,
    given: Option<String>,
    document: &Document,
) -> Result<String> {
    let field = view.descriptor.settings.key_field.as_deref();
    let held = match field {
        Some(field) => document.get(field)?.map(|value| key_from_value(&value)).transpose(),
        None => Ok(None),
    };
    let held = held.map_err(|error| {
        Error::invalid(format!("key field {:?}: {}", field.unwrap_or_default(), error.detail()))
    })?;
    match (given, held) {
        (Some(given), Some(held)) if given != held => Err(Error::invalid(format!(
            "key {given:?} and key field {:?} with {held:?} disagree",
            field.unwrap_or_default()
        ))),
        (Some(key), _) | (None, Some(key)) => Ok(key),
        (None, None) => Ok(new_key(database)),
    }
}

/// Returns a new key that is greater than all earlier ones, because the engine handles ascending keys
/// fastest.
fn new_key(database: &Database) -> String {
    let env = &database.shard.env;
    env.keys.next(env.times.now_us(), &*env.host.random).to_string()
}
