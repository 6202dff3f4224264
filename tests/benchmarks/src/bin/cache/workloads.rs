//! Seeded models of the engine's accesses. Sizes are those of the example in `docs/internals/costs.md`. The pieces of a
//! read and their admission follow `ledger/mod.rs`, `ledger/files/frames.rs`, `ledger/read/readahead.rs` and
//! `lsm/reader.rs` of the engine.

use blockdb::internals::lsm::cache::CacheKind;

use crate::trace::{BLOCK_BYTES, CacheAccess, CacheAdmission};

const MILLION: u64 = 1_000_000;
/// Records per piece.
const RECORDS_PER_TABLE: u64 = 770_000;
const RECORDS_PER_TABLE_BLOCK: u64 = 500;
const RECORDS_PER_BLOCK_HEAD: u64 = 2000;
const RECORDS_PER_LEAF_FRAME: u64 = 160;
const RECORDS_PER_BODY_FRAME: u64 = 14;
const RECORDS_PER_COLUMN_CHUNK: u64 = 65_536;
/// The length of a piece of each field's column, in KiB.
const COLUMN_CHUNK_KIB: [u32; 10] = [512, 64, 256, 128, 1024, 64, 512, 256, 128, 512];

/// A name, and the function that writes the trace.
pub type Workload = (&'static str, fn(&mut TraceGenerator));

pub const WORKLOADS: [Workload; 10] = [
    ("even reads, 1M", |model| model.repeat(MILLION, |model| model.get_uniform(MILLION))),
    ("skewed reads, 10M", |model| model.get_skewed(MILLION)),
    ("skewed reads, scans and proofs, 10M", |model| {
        model.repeat(10, |model| {
            model.repeat(500, |model| {
                model.get_skewed(100);
                model.repeat(20, TraceGenerator::prove);
                let first = model.zipf_record(10 * MILLION);
                model.scan(first, 100);
            });
            model.scan(0, MILLION);
        })
    }),
    ("questions, 1M", |model| model.repeat(200, |model| model.column_query(MILLION))),
    ("questions, 10M", |model| model.repeat(200, |model| model.column_query(10 * MILLION))),
    ("one question that does not fit, 10M", |model| {
        model.repeat(50, |model| {
            [0, 4].into_iter().for_each(|field| model.scan_column(field, 10 * MILLION))
        })
    }),
    ("even reads and questions, 1M", |model| {
        model.repeat(200, |model| {
            model.repeat(5000, |model| model.get_uniform(MILLION));
            model.column_query(MILLION);
        })
    }),
    ("skewed reads and many questions, 10M", |model| model.mix_gets_and_queries(200, 5000)),
    ("skewed reads and few questions, 10M", |model| model.mix_gets_and_queries(20, 100_000)),
    ("reads and questions in turns, 10M", |model| {
        model.repeat(3, |model| {
            model.get_skewed(MILLION / 2);
            let fields = [model.zipf_field(), model.zipf_field()];
            model.repeat(20, |model| {
                fields.iter().for_each(|field| model.scan_column(*field, 10 * MILLION))
            });
        })
    }),
];

/// Writes a trace.
pub struct TraceGenerator {
    pub trace: Vec<CacheAccess>,
    rng_state: u64,
}

impl TraceGenerator {
    pub fn new(seed: u64) -> TraceGenerator {
        TraceGenerator { trace: Vec::new(), rng_state: seed }
    }

    /// SplitMix64.
    fn next_random(&mut self) -> u64 {
        self.rng_state = self.rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.rng_state ^ self.rng_state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// A number below `count`, by Zipf's law with exponent 1.
    fn zipf_rank(&mut self, count: u64) -> u64 {
        let fraction = (self.next_random() >> 11) as f64 / (1u64 << 53) as f64;
        ((count + 1) as f64).powf(fraction) as u64 - 1
    }

    /// A record by Zipf's law. Popular records are not neighbours.
    fn zipf_record(&mut self, records: u64) -> u64 {
        self.zipf_rank(records) * 2_654_435_761 % records
    }

    fn zipf_field(&mut self) -> usize {
        self.zipf_rank(COLUMN_CHUNK_KIB.len() as u64) as usize
    }

    fn repeat(&mut self, times: u64, step: impl Fn(&mut TraceGenerator)) {
        (0..times).for_each(|_| step(self));
    }

    fn mix_gets_and_queries(&mut self, query_count: u64, gets_between: u64) {
        self.repeat(query_count, |model| {
            model.get_skewed(gets_between);
            model.column_query(10 * MILLION);
        });
    }

    fn get_skewed(&mut self, count: u64) {
        self.repeat(count, |model| {
            let seq = model.zipf_record(10 * MILLION);
            model.get(seq);
        });
    }

    fn get_uniform(&mut self, records: u64) {
        let seq = self.next_random() % records;
        self.get(seq);
    }

    fn get(&mut self, seq: u64) {
        let record = CacheAccess::new(CacheKind::Records, 1, seq, 348);
        self.trace.push(CacheAccess {
            admission: CacheAdmission::IfShouldAdmit,
            dependent_access_count: 5,
            ..record
        });
        self.access_index_and_block_head(seq);
        self.trace.extend([leaf_frame(seq), body_frame(seq, CacheAdmission::IfMissedAgain(2000))]);
    }

    /// The index and a block of a table, and the head of a ledger block.
    fn access_index_and_block_head(&mut self, seq: u64) {
        self.trace.extend([
            CacheAccess::new(CacheKind::Tables, 2, seq / RECORDS_PER_TABLE, 34_000),
            CacheAccess::new(CacheKind::Tables, 3, seq / RECORDS_PER_TABLE_BLOCK, BLOCK_BYTES),
            CacheAccess::new(CacheKind::Frames, 4, seq / RECORDS_PER_BLOCK_HEAD, 2700),
        ]);
    }

    /// A read with the half tiles of its path. The lowest one is hashed from the frames.
    fn prove(&mut self) {
        let seq = self.zipf_record(10 * MILLION);
        self.get(seq);
        let tile = |level: u64| {
            CacheAccess::new(CacheKind::Tiles, 7, level << 60 | seq >> (4 * level + 4), 960)
        };
        self.trace.push(CacheAccess { dependent_access_count: 2, ..tile(0) });
        self.trace.extend([leaf_frame(seq), body_frame(seq, CacheAdmission::Never)]);
        self.trace.extend((1..6).map(tile));
    }

    fn scan(&mut self, first: u64, count: u64) {
        let admission = if count > 1000 {
            CacheAdmission::Never
        } else {
            CacheAdmission::IfMissedAgain(u32::MAX)
        };
        for seq in first..first + count {
            let is_first_of_unit = |records: u64| seq == first || seq.is_multiple_of(records);
            if is_first_of_unit(RECORDS_PER_TABLE_BLOCK) {
                self.access_index_and_block_head(seq);
            }
            if is_first_of_unit(RECORDS_PER_LEAF_FRAME) {
                self.trace.push(CacheAccess { admission, ..leaf_frame(seq) });
            }
            if is_first_of_unit(RECORDS_PER_BODY_FRAME) {
                self.trace.push(body_frame(seq, admission));
            }
        }
    }

    /// Reads the columns of one to three fields, piece by piece.
    fn column_query(&mut self, records: u64) {
        let mut fields: Vec<_> = (0..=self.next_random() % 3).map(|_| self.zipf_field()).collect();
        fields.sort_unstable();
        fields.dedup();
        for chunk in 0..records / RECORDS_PER_COLUMN_CHUNK {
            self.trace.extend(fields.iter().map(|field| column_chunk(*field, chunk)));
        }
    }

    fn scan_column(&mut self, field: usize, records: u64) {
        self.trace.extend(
            (0..records / RECORDS_PER_COLUMN_CHUNK).map(|chunk| column_chunk(field, chunk)),
        );
    }
}

fn leaf_frame(seq: u64) -> CacheAccess {
    CacheAccess::new(CacheKind::Frames, 5, seq / RECORDS_PER_LEAF_FRAME, BLOCK_BYTES)
}

fn body_frame(seq: u64, admission: CacheAdmission) -> CacheAccess {
    CacheAccess {
        admission,
        ..CacheAccess::new(CacheKind::Frames, 6, seq / RECORDS_PER_BODY_FRAME, BLOCK_BYTES)
    }
}

fn column_chunk(field: usize, chunk: u64) -> CacheAccess {
    CacheAccess::new(CacheKind::Columns, 8 + field as u64, chunk, COLUMN_CHUNK_KIB[field] << 10)
}
