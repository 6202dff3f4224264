//! Named writes of each kind through restores, new tokens, erasures, a moved clock and many other names. A seed chooses the order.
//! The suite `groups` repeats them in a cluster, and the suite `limits` among a million names.

use std::sync::Arc;

use blockdb::internals::access::{
    AccessGuard, AccessRegistry, AccessRequest, AccessResult, AuditLog, CollectionPattern, NewToken,
};
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::{CollectionOptions, Db, EraseOptions, Options, Reason, RequestId, doc};

use super::claims::{is_already_committed, stored_marks};
use super::network_faults::env_number;
use super::twins::{KINDS, is_transaction};
use super::writes::{COLLECTION, Call, Caller, Kind, WARM_UP_COLLECTION, marked};

const STEP_COUNT: u64 = 60;
const OTHER_NAMES_PER_STEP: u64 = 30;
const DAY_US: i64 = 86_400_000_000;

/// A write that the database must have.
#[derive(Clone, Debug)]
struct StoredWrite {
    kind: Kind,
    token: String,
    marks: Vec<u64>,
    result: String,
    is_erased: bool,
}

/// What a backup and its restore keep.
#[derive(Clone, Default)]
struct Model {
    writes: Vec<StoredWrite>,
    tokens: Vec<String>,
}

struct Years {
    rng: SeededRng,
    disk: SimDisk,
    clock: SimClock,
    db: Db,
    folder: String,
    model: Model,
    backups: Vec<(String, Model)>,
    /// The last number that was used for a mark, a token or a folder.
    last_number: u64,
}

fn options(disk: &SimDisk, clock: &SimClock, rng: &mut SeededRng) -> Options {
    Options::new().host(Host::simulated(Arc::new(disk.clone()), clock.clone(), rng.next_u64()))
}

impl Years {
    fn start(seed: u64) -> Years {
        let mut rng = SeededRng::new(seed);
        let disk = SimDisk::new();
        let clock = SimClock::new(20_000 * DAY_US);
        let folder = "/db".to_owned();
        let db = options(&disk, &clock, &mut rng).open(&folder).unwrap();
        for name in [COLLECTION, WARM_UP_COLLECTION] {
            db.create_collection(name, CollectionOptions::new().revisions(true)).unwrap();
        }
        let model = Model::default();
        Years { rng, disk, clock, db, folder, model, backups: Vec::new(), last_number: 0 }
    }

    /// The numbers are ten apart, because a call can have several marks.
    fn next_number(&mut self) -> u64 {
        self.last_number += 10;
        self.last_number
    }

    fn pick_index(&mut self, count: usize) -> usize {
        self.rng.next_below(count as u64) as usize
    }

    /// Makes a call with the name of the number `name`, whose marks begin with `mark`.
    fn call(&self, token: &str, kind: Kind, name: u64, mark: u64) -> Call {
        let registry = Arc::new(AccessRegistry::new(self.db.database()));
        let db = self.db.with_access_guard(&Arc::new(AccessGuard {
            principal: registry.authenticate(token).unwrap(),
            registry,
            client_address: None,
            audit_log: Arc::new(AuditLog::new(self.db.database())),
            audited_read_patterns: Arc::default(),
            is_rechecked_by_leader: false,
        }));
        let id = RequestId::from_name(&format!("write-{name}")).unwrap().bound_to(&marked(mark));
        Caller { db: &db, collection: COLLECTION, id: Some(id) }.call(kind, mark)
    }

    fn add_token(&mut self) {
        let request = AccessRequest::CreateToken(NewToken {
            name: format!("token-{}", self.next_number()),
            roles: vec!["writer".to_owned()],
            on: Some(vec![CollectionPattern::parse("*").unwrap()]),
            ..NewToken::default()
        });
        let AccessResult::Issued(issued) = self.db.manage_access(&request).unwrap() else {
            panic!("no token was issued")
        };
        self.model.tokens.push(issued.token);
    }

    fn newest_token(&self) -> String {
        self.model.tokens.last().unwrap().clone()
    }

    fn write(&mut self, kind: Kind, mark: u64) {
        let token = self.newest_token();
        let Call { marks, result, .. } = self.call(&token, kind, mark, mark);
        let (marks, result) = (marks.collect(), result.unwrap());
        self.model.writes.push(StoredWrite { kind, token, marks, result, is_erased: false });
    }

    fn write_new(&mut self) {
        let kind = KINDS[self.pick_index(KINDS.len())];
        let mark = self.next_number();
        self.write(kind, mark);
    }

    fn erase(&mut self) {
        let index = self.pick_index(self.model.writes.len());
        let write = &mut self.model.writes[index];
        write.is_erased = true;
        let collection = self.db.collection(COLLECTION);
        let options = EraseOptions { reason: "request 1".to_owned(), ..EraseOptions::default() };
        for mark in &write.marks {
            if let Some(record) = collection.find_one(marked(*mark)).unwrap() {
                collection.erase(&[record.key.as_str()], &options).unwrap();
            }
        }
    }

    fn write_other_names(&mut self) {
        for _ in 0..OTHER_NAMES_PER_STEP {
            let id = RequestId::from_name(&format!("other-{}", self.next_number())).unwrap();
            self.db.collection(WARM_UP_COLLECTION).insert_once(doc! {}, &id).unwrap();
        }
    }

    fn kill_and_open(&mut self) {
        let image = self.disk.process_crash_image();
        std::mem::replace(&mut self.disk, image).crash_at_op(0);
        self.db = options(&self.disk, &self.clock, &mut self.rng).open(&self.folder).unwrap();
    }

    fn back_up(&mut self) {
        let folder = format!("/backup-{}", self.next_number());
        self.db.backup(&folder).unwrap();
        self.backups.push((folder, self.model.clone()));
    }

    /// Restores any backup. The writes that it lacks are then repeated, and each is stored once.
    fn restore(&mut self) {
        self.back_up();
        let index = self.pick_index(self.backups.len());
        self.backups.truncate(index + 1);
        let (backup, model) = self.backups[index].clone();
        self.db.close().unwrap();
        self.folder = format!("/db-{}", self.next_number());
        let options = options(&self.disk, &self.clock, &mut self.rng);
        options.restore(&backup, &self.folder, &[]).unwrap();
        self.db = options.open(&self.folder).unwrap();
        let kept_count = model.writes.len();
        let lost = std::mem::replace(&mut self.model, model).writes.split_off(kept_count);
        lost.iter().for_each(|write| self.write(write.kind, write.marks[0]));
    }

    /// Repeats a write under its own token and under the newest one, and tries other content under its name.
    fn check_repetitions(&self, write: &StoredWrite) {
        let mark = write.marks[0];
        for token in [&write.token, &self.newest_token()] {
            let call = self.call(token, write.kind, mark, mark);
            let is_right = match &call.result {
                Ok(result) => {
                    !write.is_erased && !is_transaction(write.kind) && *result == write.result
                }
                // Erased content cannot be compared, so the write of another token may be a new one.
                Err(_) if write.is_erased && *token != write.token => true,
                Err(error) => {
                    is_already_committed(error) && (write.is_erased || is_transaction(write.kind))
                }
            };
            assert!(is_right, "{write:?}, then {call:?}");
            assert!(call.run_count == 0 || write.is_erased, "{write:?}, then {call:?}");
        }
        let other = self.call(&write.token, write.kind, mark, mark + 5);
        let reason =
            if write.is_erased { Reason::AlreadyCommitted } else { Reason::RequestIdReused };
        assert_eq!(other.result.unwrap_err().reason(), Some(reason), "{write:?}");
    }

    fn check_records(&self) {
        let live_writes = self.model.writes.iter().filter(|write| !write.is_erased);
        assert_eq!(
            stored_marks(&self.db),
            Vec::from_iter(live_writes.flat_map(|it| it.marks.clone()))
        );
        assert!(self.db.database().shard.snapshot().request_results.is_empty());
    }

    fn run(&mut self) {
        self.add_token();
        self.write_new();
        for _ in 0..STEP_COUNT {
            let step = self.rng.next_below(12);
            println!("step {step}");
            match step {
                0 => self.add_token(),
                1 => self.erase(),
                2 => self.write_other_names(),
                3 => self.kill_and_open(),
                4 => self.back_up(),
                5 => self.restore(),
                6 => self.clock.advance_us(self.rng.next_below(1_000 * DAY_US.unsigned_abs())),
                7 => self.clock.advance_wall_us((self.rng.next_below(9) as i64 - 4) * DAY_US),
                _ => self.write_new(),
            }
            self.db.run_background().unwrap();
            let index = self.pick_index(self.model.writes.len());
            self.check_repetitions(&self.model.writes[index]);
            self.check_records();
        }
        self.model.writes.iter().for_each(|write| self.check_repetitions(write));
        self.check_records();
    }
}

#[test]
fn a_named_write_has_its_effect_once_whenever_and_however_it_is_repeated() {
    for seed in (env_number("BLOCKDB_SEED", 1)..).take(env_number("BLOCKDB_SEEDS", 3) as usize) {
        println!("BLOCKDB_SEED={seed}");
        Years::start(seed).run();
    }
}
