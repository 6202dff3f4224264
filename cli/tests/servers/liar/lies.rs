//! The genuine database, the lies about it, and what each audit must say to them.

use std::path::Path;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Collection, CollectionOptions, Db, doc};
use blockdb_test_support::server::ServerProcess;

use super::auditor::{Audit, Auditor};
use super::proxy::Manner;
use crate::answers::state_without;
use crate::operator::{erase, forget_rules, open_ahead, withhold};
use crate::shell::Shell;

/// The genuine database, earlier copies of its folder, and the files of an auditor who has seen it.
pub struct Truth {
    pub server: ServerProcess,
    shell: Shell,
    /// The key of the awkward payment.
    pub key: String,
    /// The number of payments before it.
    before: u64,
}

fn create(db: &Db, name: &str) -> Collection {
    let options = CollectionOptions::new().set("retain_min_days", 3650).set("block_records", 16);
    let collection = db.create_collection(name, options).unwrap();
    collection.create_index("by_customer", &["customer"], Default::default()).unwrap();
    collection.make_provable("by_customer", Some("amount")).unwrap();
    collection
}

/// Inserts small payments of two customers. All keys have the same length.
fn pay(collection: &Collection, numbers: std::ops::Range<u64>, dice: &mut SeededRng) {
    let payment = |number: u64| {
        let customer = if dice.chance(1, 2) { "ada" } else { "bob" };
        (format!("p-{number:03}"), doc! { "customer": customer, "amount": dice.below(100) as i64 })
    };
    collection.insert_many(numbers.map(payment).collect::<Vec<_>>()).unwrap();
}

pub fn copy(from: &Path, to: &Path) {
    if from.is_dir() {
        std::fs::create_dir(to).unwrap();
        for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
            copy(&entry.path(), &to.join(entry.file_name()));
        }
    } else if from.is_file() {
        std::fs::copy(from, to).unwrap();
    }
}

impl Truth {
    pub fn new(dice: &mut SeededRng) -> Truth {
        let shell = Shell::new();
        let before = 1 + dice.below(40);
        let key = format!("p-{before:03}");
        let data = shell.path("data");
        let mut step = |kept_as: &str, change: &dyn Fn(&Db, &mut SeededRng)| {
            let db = Db::open(&data).unwrap();
            change(&db, dice);
            db.close().unwrap();
            copy(&data, &shell.path(kept_as));
        };
        step("before-payment", &|db, dice| {
            pay(&create(db, "payments"), 0..before, dice);
            // A lawful erasure must not cause an alarm.
            let users = db.create_collection("users", Default::default()).unwrap();
            users.insert(("eve", doc! {})).unwrap();
            erase(db, "users", "eve");
        });
        step("before-accounts", &|db, dice| {
            let payments = db.collection("payments");
            payments.insert((key.as_str(), doc! { "customer": "ada", "amount": 1000 })).unwrap();
            pay(&payments, before + 1..before + 1 + dice.below(20), dice);
        });
        step("before-end", &|db, dice| pay(&create(db, "accounts"), 0..before + 1, dice));
        shell.ok("blockdb insert accounts --key last '{}'");
        shell.ok("blockdb verifier-key --checkpoints > auditor.key");
        copy(&data, &shell.path("genuine"));
        let server = ServerProcess::start(&shell.path(""), "127.0.0.1:0");
        let auditor = Auditor { shell: &shell, url: &server.url, key: &key, passes_file: true };
        let ran = auditor.run(Audit::Monitor);
        assert_eq!(ran.status, 0, "{ran:?}");
        shell.ok(&format!(
            "blockdb --db {} auditor init --verifier-key auditor.key --folder remembers",
            server.url
        ));
        Truth { server, shell, key, before }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lie {
    /// The server is honest, and has new records.
    Honest,
    /// The folder is from before the payment.
    RollsBack,
    /// That folder has grown without the payment.
    Omits,
    /// It has grown with a smaller amount under the key.
    Replaces,
    /// The collection was dropped, and a new one has the smaller amount.
    Recreates,
    /// Only another collection is older.
    RollsBackOther,
    /// Another collection is missing.
    HidesOther,
    /// The document is gone, without an erasure leaf.
    Withholds,
    /// The payment is erased, although a minimum age protects it.
    Erases,
    /// A signed statement leaves the payment out of its index.
    StatesFalsely,
    /// The data is genuine, but the server answers for another key and another customer.
    AnswersOtherQuestion,
    /// It answers for another collection.
    AnswersForOtherCollection,
}

pub const LIES: [Lie; 12] = [
    Lie::Honest,
    Lie::RollsBack,
    Lie::Omits,
    Lie::Replaces,
    Lie::Recreates,
    Lie::RollsBackOther,
    Lie::HidesOther,
    Lie::Withholds,
    Lie::Erases,
    Lie::StatesFalsely,
    Lie::AnswersOtherQuestion,
    Lie::AnswersForOtherCollection,
];

/// What an audit has to say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    Success,
    Refusal,
    /// A success must show that a document is missing.
    Disclosure,
    /// The lie is outside of what this audit looks at.
    Nothing,
}

impl Lie {
    /// Gives `shell` the auditor's files and the operator's folder `data`. Returns what the proxy does.
    pub fn prepare(self, truth: &Truth, shell: &Shell, dice: &mut SeededRng) -> Manner {
        let folder = match self {
            Lie::RollsBack | Lie::Omits | Lie::Replaces => "before-payment",
            Lie::HidesOther => "before-accounts",
            Lie::RollsBackOther => "before-end",
            _ => "genuine",
        };
        let data = shell.path("data");
        let key = truth.key.as_str();
        copy(&truth.shell.path(folder), &data);
        for name in ["auditor.key", "seen", "copy", "remembers"] {
            copy(&truth.shell.path(name), &shell.path(name));
        }

        let is_ahead = self == Lie::Erases && dice.chance(1, 2);
        let db = if is_ahead { open_ahead(&data, 11 * 366) } else { Db::open(&data).unwrap() };
        let payments = db.collection("payments");
        let smaller = doc! { "customer": "ada", "amount": 10 };
        match self {
            Lie::Honest | Lie::Omits => pay(&payments, 200..201 + dice.below(60), dice),
            Lie::Replaces => {
                payments.insert((key, smaller)).unwrap();
                pay(&payments, 200..200 + dice.below(60), dice);
            }
            Lie::Recreates => {
                forget_rules(&db, "payments");
                db.drop_collection("payments", dice.chance(1, 2)).unwrap();
                let payments = create(&db, "payments");
                pay(&payments, 0..truth.before, dice);
                payments.insert((key, smaller)).unwrap();
            }
            Lie::Withholds => withhold(&db, "payments", key),
            Lie::Erases => {
                if !is_ahead {
                    forget_rules(&db, "payments");
                }
                erase(&db, "payments", key);
            }
            _ => {}
        }
        db.close().unwrap();
        if self == Lie::StatesFalsely {
            state_without(shell, key);
        }

        let swap = |pairs: &[(&str, &str)]| {
            Manner::Swaps(pairs.iter().map(|(a, b)| (a.to_string(), b.to_string())).collect())
        };
        match self {
            Lie::Honest => Manner::Plain,
            // In CBOR, a text of three bytes begins with the byte of `c`.
            Lie::AnswersOtherQuestion => swap(&[(key, "p-000"), ("cada", "cbob")]),
            Lie::AnswersForOtherCollection => swap(&[("payments", "accounts")]),
            Lie::RollsBack | Lie::Omits | Lie::Replaces | Lie::Recreates => {
                [Manner::SaysClean, Manner::ReplaysCheckpoints, Manner::IgnoresCheckpoint]
                    [dice.below(3) as usize]
                    .clone()
            }
            _ => Manner::SaysClean,
        }
    }

    pub fn demand(self, audit: Audit, manner: &Manner) -> Demand {
        use Audit::{Answer, Evidence, Monitor, NewMonitor, Period, Receipt, Remembering, Verify};
        match (self, audit) {
            (Lie::Honest, _) => Demand::Success,
            // This monitor has read the genuine leaves, and is shown no others.
            (_, Monitor) if *manner == Manner::ReplaysCheckpoints => Demand::Nothing,
            (Lie::Withholds, Monitor) => Demand::Nothing,
            (Lie::RollsBackOther | Lie::HidesOther, Period | Receipt | Answer | Evidence) => {
                Demand::Nothing
            }
            (Lie::Erases, Period | Receipt | Answer | Evidence) => Demand::Disclosure,
            (Lie::Withholds, Receipt) => Demand::Disclosure,
            // An audit of statements needs a copy of the documents.
            (Lie::StatesFalsely, Verify | Remembering | Period | NewMonitor | Receipt) => {
                Demand::Nothing
            }
            (Lie::AnswersOtherQuestion, Verify | Remembering | Period | NewMonitor | Monitor) => {
                Demand::Nothing
            }
            _ => Demand::Refusal,
        }
    }
}
