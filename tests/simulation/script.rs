//! The steps of a session, and a small language for writing scripts.

use blockdb::document::Value;
use blockdb::{Document, Durability, ErasedRevisions, Tuning, doc};

use blockdb::internals::host::simulated::SeededRng;

/// One call, or one event in the environment.
#[derive(Clone, Debug)]
pub enum ScriptStep {
    /// `create_collection`.
    Create {
        /// Its name.
        name: String,
        /// Its settings.
        settings: Vec<(String, Value)>,
    },
    /// `configure`.
    Configure {
        /// The collection.
        name: String,
        /// The changes.
        settings: Vec<(String, Value)>,
    },
    /// `drop_collection`.
    Drop {
        /// The collection.
        name: String,
        /// Whether its bodies are deleted immediately.
        purge: bool,
    },
    /// `insert`.
    Insert {
        /// The collection.
        name: String,
        /// The key.
        key: String,
        /// The document.
        body: Document,
    },
    /// `insert_many`, which stops at refused items or skips them.
    InsertMany {
        /// The collection.
        name: String,
        /// Keys and documents.
        items: Vec<(String, Document)>,
        /// Number of items committed together.
        batch_size: usize,
        /// Whether refused items are skipped.
        should_skip_refused: bool,
    },
    /// `put`.
    Put {
        /// The collection.
        name: String,
        /// The key.
        key: String,
        /// The document.
        body: Document,
        /// The required current revision.
        expected_revision: Option<u64>,
    },
    /// `erase`.
    Erase {
        /// The collection.
        name: String,
        /// The keys.
        keys: Vec<String>,
        /// The revisions of each key.
        revisions: ErasedRevisions,
        /// Whether the documents are removed from the files in the background.
        in_background: bool,
    },
    /// `begin`, several writes, and `commit` or `rollback`. A refused write rolls the transaction back.
    Transaction {
        /// The writes in call order.
        writes: Vec<TransactionWrite>,
        /// Whether it is rolled back although no write was refused.
        should_roll_back: bool,
    },
    /// `seal`.
    Seal {
        /// The collection.
        name: String,
    },
    /// Starts a new memtable, so that the old one can be flushed.
    RotateMemtable {
        /// The collection.
        name: String,
    },
    /// Runs all background work that is due.
    RunBackground,
    /// Creates a restart point and recycles the log before it.
    MakeRestartPoint,
    /// Calls `Db::wait_until_idle`, which waits for all background work and makes all acknowledged writes durable.
    WaitForBackgroundWork,
    /// Advances the time.
    AdvanceClock {
        /// The time that passes, in milliseconds.
        ms: u64,
    },
    /// The wall clock jumps forwards or backwards.
    ClockJump {
        /// The size of the jump.
        seconds: i64,
    },
    /// `close`, then open again.
    Reopen,
    /// The process is killed and the database opened again.
    Kill,
    /// `close`, then open again with this master key.
    ReopenWithKey {
        /// The number from which the test derives this key.
        master_key_number: u8,
    },
    /// Encrypts the database.
    Encrypt,
    /// Replaces the master key of an encrypted database.
    ChangeMasterKey {
        /// The number of the new one.
        master_key_number: u8,
    },
}

/// One call within a transaction.
#[derive(Clone, Debug)]
pub struct TransactionWrite {
    /// The collection.
    pub name: String,
    /// The key.
    pub key: String,
    /// The document.
    pub body: Document,
    /// Whether it is a `put` without an expected revision, rather than an `insert`.
    pub is_put: bool,
}

/// A workload.
#[derive(Clone, Debug)]
pub struct WorkloadScript {
    /// Its name, which is used to repeat a failure.
    pub name: &'static str,
    /// Durability of the database.
    pub durability: Durability,
    /// Size limits of the engine.
    pub tuning: Tuning,
    /// The steps in order.
    pub steps: Vec<ScriptStep>,
}

/// Builds scripts. Documents and keys follow from the seed.
#[derive(Debug)]
pub struct ScriptBuilder {
    /// The source of random numbers.
    pub rng: SeededRng,
    steps: Vec<ScriptStep>,
}

impl ScriptBuilder {
    /// Creates an empty script.
    pub fn new(seed: u64) -> Self {
        ScriptBuilder { rng: SeededRng::new(seed), steps: Vec::new() }
    }

    /// Returns the finished script.
    pub fn finish(self, name: &'static str, durability: Durability) -> WorkloadScript {
        WorkloadScript { name, durability, tuning: super::tiny_tuning(), steps: self.steps }
    }

    /// Adds a step.
    pub fn step(&mut self, step: ScriptStep) -> &mut Self {
        self.steps.push(step);
        self
    }

    /// Creates a collection with small blocks.
    pub fn create(&mut self, name: &str, revisions: bool) -> &mut Self {
        let block_records = 4 + self.rng.next_below(5) as i64;
        let settings = vec![
            ("block_records".to_owned(), Value::Int(block_records)),
            ("revisions".to_owned(), Value::Bool(revisions)),
        ];
        self.step(ScriptStep::Create { name: name.to_owned(), settings })
    }

    /// Inserts one record under `key`.
    pub fn insert(&mut self, name: &str, key: &str) -> &mut Self {
        let body = random_document(&mut self.rng);
        self.step(ScriptStep::Insert { name: name.to_owned(), key: key.to_owned(), body })
    }

    /// Inserts records `from..to` of a series, one by one.
    pub fn insert_each(&mut self, name: &str, from: u64, to: u64) -> &mut Self {
        for number in from..to {
            let key = series_key(number);
            self.insert(name, &key);
        }
        self
    }

    /// Inserts records `from..to` of a series as one batch.
    pub fn insert_batch(&mut self, name: &str, from: u64, to: u64) -> &mut Self {
        let items: Vec<_> =
            (from..to).map(|number| (series_key(number), random_document(&mut self.rng))).collect();
        let batch_size = items.len().max(1);
        self.step(ScriptStep::InsertMany {
            name: name.to_owned(),
            items,
            batch_size,
            should_skip_refused: false,
        })
    }

    /// Puts the next revision of a record of a series.
    pub fn put(&mut self, name: &str, number: u64) -> &mut Self {
        let body = random_document(&mut self.rng);
        let key = series_key(number);
        self.step(ScriptStep::Put { name: name.to_owned(), key, body, expected_revision: None })
    }

    /// Erases all revisions of some records of a series.
    pub fn erase(&mut self, name: &str, numbers: &[u64]) -> &mut Self {
        self.erase_revisions(name, numbers, ErasedRevisions::All, false)
    }

    /// Like [`ScriptBuilder::erase`], but the documents are removed from the files in the background.
    pub fn erase_in_background(&mut self, name: &str, numbers: &[u64]) -> &mut Self {
        self.erase_revisions(name, numbers, ErasedRevisions::All, true)
    }

    /// Erases some revisions of records of a series.
    pub fn erase_revisions(
        &mut self,
        name: &str,
        numbers: &[u64],
        revisions: ErasedRevisions,
        in_background: bool,
    ) -> &mut Self {
        let keys = numbers.iter().map(|number| series_key(*number)).collect();
        self.step(ScriptStep::Erase { name: name.to_owned(), keys, revisions, in_background })
    }

    /// Commits a transaction with the writes given in the notation of `ScriptBuilder::parse_writes`.
    pub fn transaction(&mut self, writes: &str) -> &mut Self {
        let writes = self.parse_writes(writes);
        self.step(ScriptStep::Transaction { writes, should_roll_back: false })
    }

    /// Rolls back a transaction with the writes given in the notation of `ScriptBuilder::parse_writes`.
    pub fn rolled_back_transaction(&mut self, writes: &str) -> &mut Self {
        let writes = self.parse_writes(writes);
        self.step(ScriptStep::Transaction { writes, should_roll_back: true })
    }

    /// Parses writes: `a+x` inserts key `x` into `a`, and `a=x` puts it.
    ///
    /// # Panics
    /// If a word has another form. Scripts are written by hand.
    fn parse_writes(&mut self, words: &str) -> Vec<TransactionWrite> {
        let write = |word: &str| {
            let operator_index = word.find(['+', '=']).expect("a write is name+key or name=key");
            let name = word[..operator_index].to_owned();
            let key = word[operator_index + 1..].to_owned();
            let is_put = word[operator_index..].starts_with('=');
            TransactionWrite { name, key, body: random_document(&mut self.rng), is_put }
        };
        words.split_whitespace().map(write).collect()
    }

    /// Seals a collection.
    pub fn seal(&mut self, name: &str) -> &mut Self {
        self.step(ScriptStep::Seal { name: name.to_owned() })
    }

    /// Flushes the memtable of a collection.
    pub fn flush(&mut self, name: &str) -> &mut Self {
        self.step(ScriptStep::RotateMemtable { name: name.to_owned() })
            .step(ScriptStep::RunBackground)
    }

    /// Changes one setting.
    pub fn configure(&mut self, name: &str, key: &str, value: impl Into<Value>) -> &mut Self {
        let settings = vec![(key.to_owned(), value.into())];
        self.step(ScriptStep::Configure { name: name.to_owned(), settings })
    }

    /// Drops a collection.
    pub fn drop_collection(&mut self, name: &str, purge: bool) -> &mut Self {
        self.step(ScriptStep::Drop { name: name.to_owned(), purge })
    }
}

/// Returns the key of a record of a series. Its order differs from that of insertion and from that of the numbers.
pub fn series_key(number: u64) -> String {
    format!("k-{:02x}-{number}", number.wrapping_mul(151) % 251)
}

/// Returns a document of a few to a few hundred bytes, partly compressible.
pub fn random_document(rng: &mut SeededRng) -> Document {
    let word_count = match rng.next_below(12) {
        0 => 60,
        1..4 => 20,
        _ => rng.next_below(8),
    };
    let text: String = (0..word_count).map(|_| format!("{:x} ", rng.next_below(1 << 20))).collect();
    doc! { "n": rng.next_below(1 << 40) as i64, "text": text, "pad": "x".repeat(rng.next_below(40) as usize) }
}
