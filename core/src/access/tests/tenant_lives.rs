//! Random lives of tenants, compared with a model: a write is refused exactly if its collection's owner has no room,
//! the usage is what is stored, and a token serves only the tenant and the role for which it was made.
//!
//! `BLOCKDB_SEEDS` sets the number of lives.

use std::collections::BTreeMap;

use super::Fixture;
use crate::access::{
    AccessRequest, AccessResult, CollectionPattern, Grant, NewTenant, NewToken, Permission,
};
use crate::error::{Code, Reason, Result};
use crate::host::simulated::{SeededRng, SimClock};
use crate::{CollectionOptions, Db, Document, EraseOptions, OperationList, doc};

const TENANTS: [&str; 2] = ["acme", "globex"];
/// The records of the first collection of each tenant expire after a day.
const SUFFIXES: [&str; 2] = ["events", "kept"];
const ROLE: &str = "shipper";
const SECOND_US: u64 = 1_000_000;
const DAY_US: u64 = 86_400 * SECOND_US;
const STEP_COUNT: usize = 150;

struct ModelToken {
    secret: String,
    tenant: Option<&'static str>,
    is_revoked: bool,
    /// False after its role was removed.
    may_write: bool,
    has_own_role: bool,
}

#[derive(Clone, Copy)]
struct Limits {
    records_max: Option<u64>,
    bytes_max: Option<u64>,
}

struct Life {
    fixture: Fixture,
    clock: SimClock,
    rng: SeededRng,
    serial_number: u64,
    tenants: BTreeMap<&'static str, Limits>,
    tokens: Vec<ModelToken>,
    /// The sizes of the stored documents, by collection and key.
    stored: BTreeMap<String, BTreeMap<String, u64>>,
    refusal_count: u64,
}

impl Life {
    fn new(seed: u64) -> Life {
        let clock = SimClock::new(0);
        let fixture = Fixture::simulated(&clock);
        let mut stored = BTreeMap::new();
        for tenant in TENANTS {
            for (suffix, days) in SUFFIXES.into_iter().zip([1, 0]) {
                let name = format!("{tenant}.{suffix}");
                let options = CollectionOptions::new().set("retain_max_days", days);
                fixture.db.create_collection(&name, options).unwrap();
                stored.insert(name, BTreeMap::new());
            }
        }
        let life = Life {
            fixture,
            clock,
            rng: SeededRng::new(seed),
            serial_number: 0,
            tenants: BTreeMap::new(),
            tokens: Vec::new(),
            stored,
            refusal_count: 0,
        };
        life.define_role();
        life
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.next_below(choices.len() as u64) as usize]
    }

    fn new_name(&mut self) -> String {
        self.serial_number += 1;
        format!("n{}", self.serial_number)
    }

    fn manage(&self, request: AccessRequest) -> AccessResult {
        self.fixture.db.manage_access(&request).unwrap()
    }

    fn define_role(&self) {
        let grants = vec![Grant { may: vec![Permission::Write], on: CollectionPattern::all() }];
        self.manage(AccessRequest::SetRole { name: ROLE.to_owned(), grants });
    }

    /// The records and the bytes of a tenant's collections.
    fn usage(&self, tenant: &str) -> (u64, u64) {
        let collections = self.stored.iter().filter(|(name, _)| name.starts_with(tenant));
        let sizes = collections.flat_map(|(_, sizes)| sizes.values());
        (sizes.clone().count() as u64, sizes.sum())
    }

    fn step(&mut self) {
        // A count of the usage is reused for a moment.
        self.clock.advance_us(2 * SECOND_US);
        match self.rng.next_below(24) {
            0..=2 => self.set_tenant(),
            3 => self.remove_tenant(),
            4..=7 => self.create_token(),
            8 => self.remove_role_and_define_it_again(),
            9..=10 => self.erase(),
            11 => self.expire(),
            _ => self.write(),
        }
    }

    fn set_tenant(&mut self) {
        let name = self.pick(&TENANTS);
        let records_max = self.pick(&[None, Some(3), Some(8)]);
        let bytes_max = self.pick(&[None, Some(700), Some(2000)]);
        self.manage(AccessRequest::SetTenant(NewTenant {
            name: name.to_owned(),
            records_max: Some(records_max),
            bytes_max: Some(bytes_max),
            take_over: true,
            ..Default::default()
        }));
        self.tenants.insert(name, Limits { records_max, bytes_max });
    }

    fn remove_tenant(&mut self) {
        let name = self.pick(&TENANTS);
        if self.tenants.remove(name).is_some() {
            self.manage(AccessRequest::RemoveTenant { name: name.to_owned() });
            for token in self.tokens.iter_mut().filter(|token| token.tenant == Some(name)) {
                token.is_revoked = true;
            }
        }
    }

    fn create_token(&mut self) {
        let tenant = self.pick(&[None, Some(TENANTS[0]), Some(TENANTS[1])]);
        let tenant = tenant.filter(|name| self.tenants.contains_key(name));
        let role = self.pick(&["writer", ROLE]);
        let new_token = NewToken {
            name: self.new_name(),
            roles: vec![role.to_owned()],
            tenant: tenant.map(str::to_owned),
            ..NewToken::default()
        };
        self.tokens.push(ModelToken {
            secret: self.fixture.issue_token(new_token).token,
            tenant,
            is_revoked: false,
            may_write: true,
            has_own_role: role == ROLE,
        });
    }

    fn remove_role_and_define_it_again(&mut self) {
        self.manage(AccessRequest::RemoveRole { name: ROLE.to_owned() });
        self.define_role();
        for token in self.tokens.iter_mut().filter(|token| token.has_own_role) {
            token.may_write = false;
        }
    }

    fn erase(&mut self) {
        let name = format!("{}.{}", self.pick(&TENANTS), self.pick(&SUFFIXES));
        let sizes = self.stored.get_mut(&name).unwrap();
        let keys: Vec<String> = sizes.keys().filter(|_| self.rng.chance(1, 2)).cloned().collect();
        if !keys.is_empty() {
            sizes.retain(|key, _| !keys.contains(key));
            let options = EraseOptions { reason: "asked".to_owned(), ..EraseOptions::default() };
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            self.fixture.db.collection(&name).erase(&keys, &options).unwrap();
        }
    }

    fn expire(&mut self) {
        self.clock.advance_us(2 * DAY_US);
        self.fixture.db.expire(true).unwrap();
        for (_, sizes) in self.stored.iter_mut().filter(|(name, _)| name.ends_with(SUFFIXES[0])) {
            sizes.clear();
        }
    }

    fn write(&mut self) {
        // Most of the old tokens have lost their rights.
        let age = self.rng.next_below(4) as usize;
        let Some(index) = self.tokens.len().checked_sub(1 + age) else { return };
        let owner = self.pick(&TENANTS);
        let name = format!("{owner}.{}", self.pick(&SUFFIXES));
        let key = self.new_name();
        let document = doc! { "text": "x".repeat(self.rng.next_below(500) as usize) };
        let bytes = document.len_bytes() as u64;
        let way = self.rng.next_below(4);
        let token = &self.tokens[index];
        if token.is_revoked {
            return;
        }
        let result = write_in_way(&self.fixture.login(&token.secret), way, &name, &key, document);
        let (used_records, used_bytes) = self.usage(owner);
        let has_room = self.tenants.get(owner).is_none_or(|limits| {
            limits.records_max.is_none_or(|max| used_records < max)
                && limits.bytes_max.is_none_or(|max| used_bytes + bytes <= max)
        });
        if !token.may_write || token.tenant.is_some_and(|tenant| tenant != owner) {
            assert_eq!(result.unwrap_err().code(), Code::PermissionDenied);
        } else if has_room {
            result.unwrap();
            self.stored.get_mut(&name).unwrap().insert(key, bytes);
        } else {
            assert_eq!(result.unwrap_err().reason(), Some(Reason::TenantFull));
            self.refusal_count += 1;
        }
    }

    fn compare_with_model(&self) {
        let AccessResult::Tenants(infos) = self.manage(AccessRequest::Tenants {}) else {
            panic!("no tenants");
        };
        let found: Vec<_> = infos.iter().map(|it| (&*it.name, (it.records, it.bytes))).collect();
        let expected: Vec<_> = self.tenants.keys().map(|name| (*name, self.usage(name))).collect();
        assert_eq!(found, expected);
        for token in &self.tokens {
            assert_eq!(
                self.fixture.registry.authenticate(&token.secret).is_err(),
                token.is_revoked
            );
        }
    }
}

/// Writes one record: alone, in a bulk insert, in a list of operations, or in a transaction.
fn write_in_way(db: &Db, way: u64, name: &str, key: &str, document: Document) -> Result<()> {
    match way {
        0 => db.collection(name).insert((key, document)).map(drop),
        1 => db.collection(name).insert_many([(key, document)]).map(drop),
        2 => {
            let mut operations = OperationList::default();
            operations.insert(name, (key, document));
            db.run(&operations, Default::default()).map(drop)
        }
        _ => {
            let transaction = db.begin(Default::default())?;
            transaction.collection(name).insert((key, document))?;
            transaction.commit().map(drop)
        }
    }
}

#[test]
fn usage_and_rights_agree_with_a_model() {
    let seed_count = std::env::var("BLOCKDB_SEEDS").map_or(10, |text| text.parse().unwrap());
    let mut refusal_count = 0;
    for seed in 0..seed_count {
        println!("seed {seed}");
        let mut life = Life::new(seed);
        for _ in 0..STEP_COUNT {
            life.step();
            life.compare_with_model();
        }
        refusal_count += life.refusal_count;
    }
    assert!(refusal_count > seed_count, "only {refusal_count} writes met a full tenant");
}
