//! One shard with its accounts: a separate database on a simulated disk.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use blockdb::document::Value;
use blockdb::internals::ledger::LedgerBodySlot;
use blockdb::internals::shard::Shard;
use blockdb::internals::shard::commit::committer::CommitOutcome;
use blockdb::internals::shard::entry::idempotency::IdempotencyKey;
use blockdb::internals::shard::entry::{BatchBuilder, NewRecord, Proposal};
use blockdb::internals::shard::prepared::{PrepareParams, PrepareVote, TxnId};
use blockdb::internals::shard::read::KeyRange;
use blockdb::internals::shard::state::CollectionView;
use blockdb::internals::shard::two_phase::{Participant, TxnLockHolder};
use blockdb::internals::transaction::locks::{LockMode, lock_id_for_key};
use blockdb::proof::{Hash, LeafKind};
use blockdb::{
    Code, CollectionOptions, Db, Document, Error, IndexOptions, Result, TransactionOptions, doc,
};
use blockdb_tests::simulation::SimMachine;
use blockdb_tests::simulation::crash_images::SimCrash;

use super::{ACCOUNTS_PER_SHARD, INITIAL_BALANCE};

/// One change of one account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferLeg {
    /// The shard.
    pub shard: u32,
    /// The account.
    pub account: u64,
    /// The change of the balance.
    pub delta: i64,
}

/// A way to read all accounts of a shard.
#[derive(Clone, Copy, Debug)]
pub enum ReadKind {
    /// One key at a time.
    Get,
    /// All keys in one snapshot.
    GetMany,
    /// An ascending scan.
    Scan,
    /// Descending scans of two ranges.
    Ranges,
    /// A query that uses the index on balances.
    Find,
    /// The change feed, in sequence order.
    Changes,
    /// A scan in a transaction.
    Transaction,
}

impl ReadKind {
    /// All kinds of reads.
    pub const ALL: [ReadKind; 7] = [
        ReadKind::Get,
        ReadKind::GetMany,
        ReadKind::Scan,
        ReadKind::Ranges,
        ReadKind::Find,
        ReadKind::Changes,
        ReadKind::Transaction,
    ];
}

/// One shard.
pub struct ShardNode {
    /// Its disk and clock.
    pub machine: SimMachine,
    db: Option<Db>,
    open_count: u64,
}

/// The key of an account.
pub fn account_key(number: u64) -> String {
    format!("a-{number}")
}

/// The key of the record that a transfer writes on each of its shards.
fn transfer_key(txn: TxnId) -> String {
    format!("t-{txn}")
}

fn balance_of(document: &Document) -> Result<i64> {
    match document.get("balance")? {
        Some(Value::Int(balance)) => Ok(balance),
        found => Err(Error::invalid(format!("a balance is {found:?}"))),
    }
}

impl ShardNode {
    /// Creates a shard with filled accounts.
    pub fn new(machine: SimMachine) -> Result<Self> {
        let mut node = ShardNode { machine, db: None, open_count: 0 };
        node.open()?;
        let db = node.db();
        let options = || CollectionOptions::new().revisions(true).block_records(5);
        let accounts = db.create_collection("accounts", options())?;
        db.create_collection("transfers", CollectionOptions::new().block_records(7))?;
        for number in 0..ACCOUNTS_PER_SHARD {
            accounts.insert((account_key(number), doc! { "balance": INITIAL_BALANCE }))?;
        }
        accounts.create_index("by_balance", &["balance"], IndexOptions::default())?;
        Ok(node)
    }

    /// The open database.
    ///
    /// # Panics
    /// If the database could not be opened. Such a case has already ended.
    pub fn db(&self) -> &Db {
        self.db.as_ref().expect("a node is open")
    }

    /// Its shard.
    pub fn shard(&self) -> &Arc<Shard> {
        &self.db().database().shard
    }

    /// Its steps of two-phase commit.
    pub fn participant(&self) -> Participant<'_> {
        self.shard().two_phase_participant()
    }

    fn open(&mut self) -> Result<()> {
        self.open_count += 1;
        let machine = self.machine.with_disk(self.machine.disk.clone(), self.open_count);
        self.db = Some(machine.open()?);
        Ok(())
    }

    /// Closes and reopens the database.
    pub fn reopen(&mut self) -> Result<()> {
        self.db().close()?;
        self.db = None;
        self.open()
    }

    /// Reopens the database on the disk that `crash` leaves.
    pub fn crash(&mut self, crash: SimCrash) -> Result<()> {
        self.machine.disk = crash.image_of(&self.machine.disk);
        self.db = None;
        self.open()
    }

    fn views(&self) -> Result<[CollectionView; 2]> {
        let state = self.shard().snapshot();
        Ok([state.by_name("accounts")?.clone(), state.by_name("transfers")?.clone()])
    }

    /// Prepares this shard's part of a transfer.
    pub fn prepare(&self, params: &PrepareParams, legs: &[TransferLeg]) -> Result<Hash> {
        self.prepare_with_request(None, params, legs)
    }

    /// [`ShardNode::prepare`] for a request of a client.
    pub fn prepare_with_request(
        &self,
        request: Option<IdempotencyKey>,
        params: &PrepareParams,
        legs: &[TransferLeg],
    ) -> Result<Hash> {
        // The message was repeated, and its locks are already held.
        if let Some(prepared) = self.shard().snapshot().two_phase.prepared_txn(params.txn)
            && prepared.params == *params
        {
            return Ok(prepared.digest);
        }
        self.build_and_submit_proposal(params, legs, |proposal, holder| {
            self.participant().prepare(
                params.clone(),
                proposal.with_idempotency_key(request),
                holder,
            )
        })
    }

    /// Commits a transfer that all other participants have prepared. This shard is its primary, which decides.
    pub fn prepare_and_commit_transfer(
        &self,
        params: &PrepareParams,
        legs: &[TransferLeg],
        other_votes: &[PrepareVote],
    ) -> Result<CommitOutcome> {
        self.build_and_submit_proposal(params, legs, |proposal, holder| {
            self.participant().prepare_and_commit(
                params.clone(),
                proposal,
                other_votes.to_vec(),
                holder,
            )
        })
    }

    /// Evaluates this shard's part of a transfer under locks, and passes it to `submit`.
    fn build_and_submit_proposal<T>(
        &self,
        params: &PrepareParams,
        legs: &[TransferLeg],
        submit: impl FnOnce(Proposal, Box<dyn TxnLockHolder>) -> Result<T>,
    ) -> Result<T> {
        let shard = self.shard();
        let locks = &self.db().database().locks;
        let permit = shard.write_permit()?;
        let [accounts, transfers] = self.views()?;
        let transfer_record_key = transfer_key(params.txn);
        let mut lock_owner = locks.new_owner();
        let deadline = locks.deadline_in_ms(0);
        let mut lock_keys =
            vec![lock_id_for_key(transfers.collection.id, transfer_record_key.as_bytes())];
        lock_keys.extend(legs.iter().map(|leg| {
            lock_id_for_key(accounts.collection.id, account_key(leg.account).as_bytes())
        }));
        lock_owner.lock_all(lock_keys, LockMode::Exclusive, deadline)?;
        // This key is only read. Its lock is released after the prepare.
        lock_owner.lock(
            lock_id_for_key(transfers.collection.id, b"rules"),
            LockMode::Shared,
            deadline,
        )?;
        let mut collections = [&accounts.collection, &transfers.collection];
        collections.sort_by_key(|collection| collection.id);
        let _collection_guards = collections.map(|collection| collection.collection_lock.read());
        let [accounts, transfers] = self.views()?;
        let mut batch = BatchBuilder::new(permit, Some(params.txn.0));
        batch.begin_collection_part(accounts.collection.id);
        for leg in legs {
            let key = account_key(leg.account);
            let newest = accounts.collection.newest_revision(key.as_bytes(), accounts.end_seq)?;
            let newest = newest.ok_or_else(|| Error::new(Code::NotFound, key.clone()))?;
            let LedgerBodySlot::Live { body, .. } = accounts.collection.read(newest.seq)?.body_slot
            else {
                return Err(Error::new(Code::NotFound, key));
            };
            let balance = balance_of(&Document::from_canonical(body)?)? + leg.delta;
            let body = doc! { "balance": balance };
            let record = new_record(&key, body.as_bytes(), self.random_salt());
            // The `rank` of a key's entry is its revision.
            let revision = newest.rank + 1;
            let prev_seq = Some(newest.seq);
            batch.add_record(&NewRecord { revision, prev_seq, ..record });
        }
        batch.begin_collection_part(transfers.collection.id);
        let transfer_document = doc! { "legs": legs.len() as i64 };
        batch.add_record(&new_record(
            &transfer_record_key,
            transfer_document.as_bytes(),
            self.random_salt(),
        ));
        submit(batch.finish(), Box::new(lock_owner))
    }

    fn random_salt(&self) -> [u8; 16] {
        let mut salt = [0; 16];
        self.shard().env.host.random.fill(&mut salt);
        salt
    }

    /// Returns the sum of all balances, read in the given way.
    pub fn total_balance(&self, read_kind: ReadKind) -> Result<i64> {
        let accounts = self.db().collection("accounts");
        let keys: Vec<String> = (0..ACCOUNTS_PER_SHARD).map(account_key).collect();
        let records = match read_kind {
            ReadKind::Get => keys.iter().filter_map(|key| accounts.get(key).transpose()).collect(),
            ReadKind::GetMany => {
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                accounts.get_many(&keys).map(|found| found.into_iter().flatten().collect())
            }
            ReadKind::Scan => accounts.scan(..).all(),
            ReadKind::Ranges => {
                let middle = account_key(ACCOUNTS_PER_SHARD / 2).into_bytes();
                let low = (Bound::Unbounded, Bound::Excluded(middle.clone()));
                let high = (Bound::Included(middle), Bound::Unbounded);
                let range =
                    |(lower, upper)| accounts.scan_range(KeyRange { lower, upper, reverse: true });
                range(low).all().and_then(|mut found| {
                    found.extend(range(high).all()?);
                    Ok(found)
                })
            }
            ReadKind::Find => accounts.find(doc! { "balance": { "$gt": -1_000_000 } })?.all(),
            ReadKind::Changes => {
                let mut newest = BTreeMap::new();
                for record in accounts.revisions(None, None)? {
                    let record = record?;
                    newest.insert(record.key.clone(), record);
                }
                Ok(newest.into_values().collect())
            }
            ReadKind::Transaction => {
                let transaction = self.db().begin(TransactionOptions::default())?;
                transaction.collection("accounts").scan(..)?.collect()
            }
        }?;
        if records.len() as u64 != ACCOUNTS_PER_SHARD {
            return Err(Error::invalid(format!("{read_kind:?} finds {} accounts", records.len())));
        }
        records.iter().map(|record| balance_of(&record.document)).sum()
    }

    /// Returns all balances, by account.
    pub fn balances(&self) -> Result<Vec<i64>> {
        let records = self.db().collection("accounts").scan(..).all()?;
        records.iter().map(|record| balance_of(&record.document)).collect()
    }

    /// Returns true if the transfer exists on this shard.
    pub fn has_transfer(&self, txn: TxnId) -> Result<bool> {
        Ok(self.db().collection("transfers").get(&transfer_key(txn))?.is_some())
    }
}

fn new_record<'a>(key: &'a str, body: &'a [u8], salt: [u8; 16]) -> NewRecord<'a> {
    NewRecord {
        kind: LeafKind::Record,
        key: Some(key.as_bytes()),
        revision: 1,
        prev_seq: None,
        schema_version: 0,
        actor: None,
        body,
        salt,
    }
}
