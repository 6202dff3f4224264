//! Seeded models of the engine's accesses. Sizes are those of the example in `docs/internals/costs.md`. The pieces of a
//! read and their admission follow `ledger/mod.rs`, `ledger/files/frames.rs`, `ledger/read/readahead.rs` and
//! `lsm/reader.rs` of the engine.

use blockdb::internals::lsm::cache::CacheKind;

use crate::trace::{Access, Admission, BLOCK_BYTES};

const MILLION: u64 = 1_000_000;
/// Records per piece.
const PER_TABLE: u64 = 770_000;
const PER_TABLE_BLOCK: u64 = 500;
const PER_HEAD: u64 = 2000;
const PER_LEAF_FRAME: u64 = 160;
const PER_BODY_FRAME: u64 = 14;
const PER_COLUMN_PIECE: u64 = 65_536;
/// The length of a piece of each field's column, in KiB.
const FIELDS_KIB: [u32; 10] = [512, 64, 256, 128, 1024, 64, 512, 256, 128, 512];

/// A name, and the function that writes the trace.
pub type Workload = (&'static str, fn(&mut Model));

pub const ALL: [Workload; 10] = [
    ("even reads, 1M", |model| model.repeat(MILLION, |model| model.get_any(MILLION))),
    ("skewed reads, 10M", |model| model.gets(MILLION)),
    ("skewed reads, scans and proofs, 10M", |model| {
        model.repeat(10, |model| {
            model.repeat(500, |model| {
                model.gets(100);
                model.repeat(20, Model::prove);
                let first = model.skewed(10 * MILLION);
                model.scan(first, 100);
            });
            model.scan(0, MILLION);
        })
    }),
    ("questions, 1M", |model| model.repeat(200, |model| model.question(MILLION))),
    ("questions, 10M", |model| model.repeat(200, |model| model.question(10 * MILLION))),
    ("one question that does not fit, 10M", |model| {
        model.repeat(50, |model| [0, 4].into_iter().for_each(|at| model.sweep(at, 10 * MILLION)))
    }),
    ("even reads and questions, 1M", |model| {
        model.repeat(200, |model| {
            model.repeat(5000, |model| model.get_any(MILLION));
            model.question(MILLION);
        })
    }),
    ("skewed reads and many questions, 10M", |model| model.mixed(200, 5000)),
    ("skewed reads and few questions, 10M", |model| model.mixed(20, 100_000)),
    ("reads and questions in turns, 10M", |model| {
        model.repeat(3, |model| {
            model.gets(MILLION / 2);
            let fields = [model.field(), model.field()];
            model.repeat(20, |model| fields.iter().for_each(|at| model.sweep(*at, 10 * MILLION)));
        })
    }),
];

/// Writes a trace.
pub struct Model {
    pub trace: Vec<Access>,
    random: u64,
}

impl Model {
    pub fn new(seed: u64) -> Model {
        Model { trace: Vec::new(), random: seed }
    }

    /// SplitMix64.
    fn next(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ self.random >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// A number below `count`, by Zipf's law with exponent 1.
    fn rank(&mut self, count: u64) -> u64 {
        let fraction = (self.next() >> 11) as f64 / (1u64 << 53) as f64;
        ((count + 1) as f64).powf(fraction) as u64 - 1
    }

    /// A record by Zipf's law. Popular records are not neighbours.
    fn skewed(&mut self, records: u64) -> u64 {
        self.rank(records) * 2_654_435_761 % records
    }

    fn field(&mut self) -> usize {
        self.rank(FIELDS_KIB.len() as u64) as usize
    }

    fn repeat(&mut self, times: u64, step: impl Fn(&mut Model)) {
        (0..times).for_each(|_| step(self));
    }

    fn mixed(&mut self, questions: u64, gets_between: u64) {
        self.repeat(questions, |model| {
            model.gets(gets_between);
            model.question(10 * MILLION);
        });
    }

    fn gets(&mut self, count: u64) {
        self.repeat(count, |model| {
            let seq = model.skewed(10 * MILLION);
            model.get(seq);
        });
    }

    fn get_any(&mut self, records: u64) {
        let seq = self.next() % records;
        self.get(seq);
    }

    fn get(&mut self, seq: u64) {
        let record = Access::new(CacheKind::Records, 1, seq, 348);
        self.trace.push(Access { admission: Admission::IfWanted, dependents: 5, ..record });
        self.locate(seq);
        self.trace.extend([leaf_frame(seq), body_frame(seq, Admission::IfMissedAgain(2000))]);
    }

    /// The index and a block of a table, and the head of a ledger block.
    fn locate(&mut self, seq: u64) {
        self.trace.extend([
            Access::new(CacheKind::Tables, 2, seq / PER_TABLE, 34_000),
            Access::new(CacheKind::Tables, 3, seq / PER_TABLE_BLOCK, BLOCK_BYTES),
            Access::new(CacheKind::Frames, 4, seq / PER_HEAD, 2700),
        ]);
    }

    /// A read with the half tiles of its path. The lowest one is hashed from the frames.
    fn prove(&mut self) {
        let seq = self.skewed(10 * MILLION);
        self.get(seq);
        let tile = |level: u64| {
            Access::new(CacheKind::Tiles, 7, level << 60 | seq >> (4 * level + 4), 960)
        };
        self.trace.push(Access { dependents: 2, ..tile(0) });
        self.trace.extend([leaf_frame(seq), body_frame(seq, Admission::Never)]);
        self.trace.extend((1..6).map(tile));
    }

    fn scan(&mut self, first: u64, count: u64) {
        let admission =
            if count > 1000 { Admission::Never } else { Admission::IfMissedAgain(u32::MAX) };
        for seq in first..first + count {
            let begins = |records: u64| seq == first || seq.is_multiple_of(records);
            if begins(PER_TABLE_BLOCK) {
                self.locate(seq);
            }
            if begins(PER_LEAF_FRAME) {
                self.trace.push(Access { admission, ..leaf_frame(seq) });
            }
            if begins(PER_BODY_FRAME) {
                self.trace.push(body_frame(seq, admission));
            }
        }
    }

    /// Reads the columns of one to three fields, piece by piece.
    fn question(&mut self, records: u64) {
        let mut fields: Vec<_> = (0..=self.next() % 3).map(|_| self.field()).collect();
        fields.sort_unstable();
        fields.dedup();
        for piece in 0..records / PER_COLUMN_PIECE {
            self.trace.extend(fields.iter().map(|field| column(*field, piece)));
        }
    }

    fn sweep(&mut self, field: usize, records: u64) {
        self.trace.extend((0..records / PER_COLUMN_PIECE).map(|piece| column(field, piece)));
    }
}

fn leaf_frame(seq: u64) -> Access {
    Access::new(CacheKind::Frames, 5, seq / PER_LEAF_FRAME, BLOCK_BYTES)
}

fn body_frame(seq: u64, admission: Admission) -> Access {
    Access { admission, ..Access::new(CacheKind::Frames, 6, seq / PER_BODY_FRAME, BLOCK_BYTES) }
}

fn column(field: usize, piece: u64) -> Access {
    Access::new(CacheKind::Columns, 8 + field as u64, piece, FIELDS_KIB[field] << 10)
}
