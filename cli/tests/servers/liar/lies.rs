//! The genuine database, the lies about it, and what each audit must say to them.

use std::path::Path;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Collection, CollectionOptions, Db, doc};
use blockdb_test_support::server::ServerProcess;

use super::auditor::{AuditKind, Auditor};
use super::proxy::ProxyBehavior;
use crate::answers::commit_map_omitting;
use crate::operator::{erase, open_with_clock_ahead, strip_retention_rules, withhold_document};
use crate::shell::Shell;

/// The genuine database, earlier copies of its folder, and the files of an auditor who has seen it.
pub struct GenuineDatabase {
    pub server: ServerProcess,
    shell: Shell,
    /// The key of the payment that the operator wants to hide.
    pub hidden_payment_key: String,
    /// The number of payments before it.
    earlier_payment_count: u64,
}

fn create_provable_collection(db: &Db, name: &str) -> Collection {
    let options = CollectionOptions::new().set("retain_min_days", 3650).set("block_records", 16);
    let collection = db.create_collection(name, options).unwrap();
    collection.create_index("by_customer", &["customer"], Default::default()).unwrap();
    collection.make_provable("by_customer", Some("amount")).unwrap();
    collection
}

/// Inserts small payments of two customers. All keys have the same length.
fn insert_payments(collection: &Collection, numbers: std::ops::Range<u64>, rng: &mut SeededRng) {
    let payment = |number: u64| {
        let customer = if rng.chance(1, 2) { "ada" } else { "bob" };
        (
            format!("p-{number:03}"),
            doc! { "customer": customer, "amount": rng.next_below(100) as i64 },
        )
    };
    collection.insert_many(numbers.map(payment).collect::<Vec<_>>()).unwrap();
}

pub fn copy_recursively(from: &Path, to: &Path) {
    if from.is_dir() {
        std::fs::create_dir(to).unwrap();
        for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
            copy_recursively(&entry.path(), &to.join(entry.file_name()));
        }
    } else if from.is_file() {
        std::fs::copy(from, to).unwrap();
    }
}

impl GenuineDatabase {
    pub fn new(rng: &mut SeededRng) -> GenuineDatabase {
        let shell = Shell::new();
        let earlier_payment_count = 1 + rng.next_below(40);
        let hidden_payment_key = format!("p-{earlier_payment_count:03}");
        let data = shell.path("data");
        let mut change_and_snapshot =
            |snapshot_name: &str, change: &dyn Fn(&Db, &mut SeededRng)| {
                let db = Db::open(&data).unwrap();
                change(&db, rng);
                db.close().unwrap();
                copy_recursively(&data, &shell.path(snapshot_name));
            };
        change_and_snapshot("before-payment", &|db, rng| {
            insert_payments(
                &create_provable_collection(db, "payments"),
                0..earlier_payment_count,
                rng,
            );
            // A lawful erasure must not cause an alarm.
            let users = db.create_collection("users", Default::default()).unwrap();
            users.insert(("eve", doc! {})).unwrap();
            erase(db, "users", "eve");
        });
        change_and_snapshot("before-accounts", &|db, rng| {
            let payments = db.collection("payments");
            payments
                .insert((hidden_payment_key.as_str(), doc! { "customer": "ada", "amount": 1000 }))
                .unwrap();
            insert_payments(
                &payments,
                earlier_payment_count + 1..earlier_payment_count + 1 + rng.next_below(20),
                rng,
            );
        });
        change_and_snapshot("before-end", &|db, rng| {
            insert_payments(
                &create_provable_collection(db, "accounts"),
                0..earlier_payment_count + 1,
                rng,
            )
        });
        shell.run_ok("blockdb insert accounts --key last '{}'");
        shell.run_ok("blockdb verifier-key --checkpoints > auditor.key");
        copy_recursively(&data, &shell.path("genuine"));
        let server = ServerProcess::start(&shell.path(""), "127.0.0.1:0");
        let auditor = Auditor {
            shell: &shell,
            url: &server.url,
            hidden_payment_key: &hidden_payment_key,
            proves_from_auditor_checkpoint: true,
        };
        let output = auditor.run(AuditKind::ExistingMonitor);
        assert_eq!(output.status, 0, "{output:?}");
        shell.run_ok(&format!(
            "blockdb --db {} auditor init --verifier-key auditor.key --folder remembers",
            server.url
        ));
        GenuineDatabase { server, shell, hidden_payment_key, earlier_payment_count }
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
    RollsBackOtherCollection,
    /// Another collection is missing.
    HidesOtherCollection,
    /// The document is gone, without an erasure leaf.
    Withholds,
    /// The payment is erased, although a minimum age protects it.
    Erases,
    /// A signed map commitment omits the payment from its index.
    FalseMapCommitment,
    /// The data is genuine, but the server answers for another key and another customer.
    AnswersOtherQuery,
    /// It answers for another collection.
    AnswersForOtherCollection,
}

pub const LIES: [Lie; 12] = [
    Lie::Honest,
    Lie::RollsBack,
    Lie::Omits,
    Lie::Replaces,
    Lie::Recreates,
    Lie::RollsBackOtherCollection,
    Lie::HidesOtherCollection,
    Lie::Withholds,
    Lie::Erases,
    Lie::FalseMapCommitment,
    Lie::AnswersOtherQuery,
    Lie::AnswersForOtherCollection,
];

/// What an audit has to say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedOutcome {
    Success,
    Refusal,
    /// A success must show that a document is missing.
    RefusalOrDisclosure,
    /// The lie is outside of what this audit looks at.
    Unconstrained,
}

impl Lie {
    /// Gives `shell` the auditor's files and the operator's folder `data`. Returns what the proxy does.
    pub fn prepare(
        self,
        genuine: &GenuineDatabase,
        shell: &Shell,
        rng: &mut SeededRng,
    ) -> ProxyBehavior {
        let folder = match self {
            Lie::RollsBack | Lie::Omits | Lie::Replaces => "before-payment",
            Lie::HidesOtherCollection => "before-accounts",
            Lie::RollsBackOtherCollection => "before-end",
            _ => "genuine",
        };
        let data = shell.path("data");
        let key = genuine.hidden_payment_key.as_str();
        copy_recursively(&genuine.shell.path(folder), &data);
        for name in ["auditor.key", "seen", "copy", "remembers"] {
            copy_recursively(&genuine.shell.path(name), &shell.path(name));
        }

        let is_clock_ahead = self == Lie::Erases && rng.chance(1, 2);
        let db = if is_clock_ahead {
            open_with_clock_ahead(&data, 11 * 366)
        } else {
            Db::open(&data).unwrap()
        };
        let payments = db.collection("payments");
        let smaller_payment = doc! { "customer": "ada", "amount": 10 };
        match self {
            Lie::Honest | Lie::Omits => {
                insert_payments(&payments, 200..201 + rng.next_below(60), rng)
            }
            Lie::Replaces => {
                payments.insert((key, smaller_payment)).unwrap();
                insert_payments(&payments, 200..200 + rng.next_below(60), rng);
            }
            Lie::Recreates => {
                strip_retention_rules(&db, "payments");
                db.drop_collection("payments", rng.chance(1, 2)).unwrap();
                let payments = create_provable_collection(&db, "payments");
                insert_payments(&payments, 0..genuine.earlier_payment_count, rng);
                payments.insert((key, smaller_payment)).unwrap();
            }
            Lie::Withholds => withhold_document(&db, "payments", key),
            Lie::Erases => {
                if !is_clock_ahead {
                    strip_retention_rules(&db, "payments");
                }
                erase(&db, "payments", key);
            }
            _ => {}
        }
        db.close().unwrap();
        if self == Lie::FalseMapCommitment {
            commit_map_omitting(shell, key);
        }

        let swap = |pairs: &[(&str, &str)]| {
            ProxyBehavior::SwapsTexts(
                pairs.iter().map(|(a, b)| (a.to_string(), b.to_string())).collect(),
            )
        };
        match self {
            Lie::Honest => ProxyBehavior::PassThrough,
            // In CBOR, a text of three bytes begins with the byte of `c`.
            Lie::AnswersOtherQuery => swap(&[(key, "p-000"), ("cada", "cbob")]),
            Lie::AnswersForOtherCollection => swap(&[("payments", "accounts")]),
            Lie::RollsBack | Lie::Omits | Lie::Replaces | Lie::Recreates => [
                ProxyBehavior::ReportsClean,
                ProxyBehavior::ReplaysCheckpoints,
                ProxyBehavior::IgnoresCheckpoint,
            ][rng.next_below(3) as usize]
                .clone(),
            _ => ProxyBehavior::ReportsClean,
        }
    }

    pub fn expected_outcome(self, audit: AuditKind, behavior: &ProxyBehavior) -> ExpectedOutcome {
        use AuditKind::{
            CompletenessProof, Evidence, ExistingMonitor, NewMonitor, PeriodFile, Receipt, Verify,
            VerifyWithState,
        };
        match (self, audit) {
            (Lie::Honest, _) => ExpectedOutcome::Success,
            // This monitor has read the genuine leaves, and is shown no others.
            (_, ExistingMonitor) if *behavior == ProxyBehavior::ReplaysCheckpoints => {
                ExpectedOutcome::Unconstrained
            }
            (Lie::Withholds, ExistingMonitor) => ExpectedOutcome::Unconstrained,
            (
                Lie::RollsBackOtherCollection | Lie::HidesOtherCollection,
                PeriodFile | Receipt | CompletenessProof | Evidence,
            ) => ExpectedOutcome::Unconstrained,
            (Lie::Erases, PeriodFile | Receipt | CompletenessProof | Evidence) => {
                ExpectedOutcome::RefusalOrDisclosure
            }
            (Lie::Withholds, Receipt) => ExpectedOutcome::RefusalOrDisclosure,
            // An audit of map commitments needs a copy of the documents.
            (
                Lie::FalseMapCommitment,
                Verify | VerifyWithState | PeriodFile | NewMonitor | Receipt,
            ) => ExpectedOutcome::Unconstrained,
            (
                Lie::AnswersOtherQuery,
                Verify | VerifyWithState | PeriodFile | NewMonitor | ExistingMonitor,
            ) => ExpectedOutcome::Unconstrained,
            _ => ExpectedOutcome::Refusal,
        }
    }
}
