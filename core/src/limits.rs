//! All limits of the engine, each with its reason. Sizes are in bytes unless the name says
//! otherwise. The verifier has those of documents and proofs.

pub use blockdb_verifier::limits::*;

/// Encoded bytes of one atomic batch or transaction. It is one log entry and is held in memory as a
/// whole.
pub const BATCH_BYTES_MAX: usize = 64 << 20;
/// Values of a new document, with the names of its fields. Each needs up to 64 bytes when it is decoded. A document of
/// the maximum size has room for 1.9 million numbers of 64 bits.
pub const DOCUMENT_VALUES_MAX: usize = 2_000_000;
/// Records of one atomic batch or transaction.
pub const BATCH_RECORDS_MAX: usize = 100_000;
/// The reason of an erasure. It stays in the log for ever.
pub const ERASURE_REASON_BYTES_MAX: usize = 1024;
/// Size of the first segments of a ledger before compression, in bytes. Erasing one record rewrites its segment.
pub const LEDGER_SEGMENT_BYTES: u64 = 8 << 20;
/// How long a leader keeps log entries with erased documents for a node that lacks them, in seconds. A machine
/// restarts within this time, so its node need not copy all data again.
pub const ERASURE_WAIT_S_DEFAULT: u32 = 900;
/// Legal holds of a collection.
pub const HOLDS_MAX: usize = 100;
/// Keys in a legal hold.
pub const HOLD_KEYS_MAX: usize = 1000;
/// A collection name. It is part of checkpoint origins and URLs.
pub const COLLECTION_NAME_BYTES_MAX: usize = 128;
/// A request id in a log frame. Its length field would allow 255; 64 bytes hold any client's token.
pub const REQUEST_ID_BYTES_MAX: usize = 64;
/// A message between client and server: the largest atomic batch and its framing.
pub const MESSAGE_BYTES_MAX: usize = BATCH_BYTES_MAX + (1 << 20);
/// Stored results of numbered requests, about 150 bytes each.
pub const STORED_REQUEST_RESULTS_MAX: usize = 200_000;
/// A request id that a user chooses. It is only stored as a hash.
pub const REQUEST_NAME_BYTES_MAX: usize = 255;
/// How long the result of a numbered request can be stored.
pub const REQUEST_RESULT_SECONDS_MAX: u32 = 24 * 3600;
/// The items of a message from server to client, unless a single one is larger. gRPC clients accept
/// messages of 4 MiB by default; the rest is for other fields.
pub const RESPONSE_BYTES_MAX: usize = (4 << 20) - (64 << 10);
/// Records in a page of results.
pub const PAGE_RECORDS_MAX: usize = 1000;
/// The size after which a page takes no further record. A thousand documents of the
/// maximum size would need 16 GiB of memory.
pub const PAGE_BYTES_MAX: usize = 8 << 20;
/// Revisions that a diff reads with one query. Their sort fits into `SORT_BYTES_MAX`, even with the longest keys.
pub const DIFF_BATCH_RECORDS: u64 = 25_000;
/// Memory for sorting without an index. A larger sort needs a limit or an index.
pub const SORT_BYTES_MAX: u64 = 64 << 20;
/// Records that one query remembers to avoid duplicates. This needs at most 64 MiB, and much less for neighbouring
/// records.
pub const DEDUPLICATED_RECORDS_MAX: usize = 2_000_000;
/// The smallest memory budget that can process a batch of the maximum size in small pieces.
pub const MEMORY_BYTES_MIN: u64 = 4 << 20;
/// The leaves in the proof of a period. With their path and in base64, they fit into one response.
pub const PERIOD_PROOF_BYTES_MAX: usize = 2 << 20;
/// Time limit for a program that holds a signing key. A hardware token that requires a touch
/// responds faster, and a program that hangs must not block closing for longer.
pub const SIGNING_COMMAND_TIMEOUT_MS: u64 = 10_000;
/// Bytes read from the output of such a program: a key line, a signature, or the start of an error
/// message.
pub const SIGNING_COMMAND_OUTPUT_BYTES_MAX: u64 = 4 << 10;
/// Logs whose checkpoints a client remembers. Each is verified when the file is opened, in 40 us.
pub const TRUST_ORIGINS_MAX: usize = 10_000;
/// The file of checkpoints that a client remembers. It is always replaced as a whole. Checkpoints
/// of BlockDB have about 300 bytes; a note with many cosignatures has some thousand.
pub const TRUST_BYTES_MAX: u64 = 32 << 20;
/// An older note that is kept next to the current one only to recognise it. Twice this size is used
/// for each log.
pub const TRUST_CACHED_NOTE_BYTES_MAX: usize = 4 << 10;
/// Evidence files that a client stores. Further forks of a log prove nothing new.
pub const EVIDENCE_FILES_MAX: u32 = 100;
/// Time limit for the lock waits of a single operation. By default, transactions do not live longer
/// than this, so their locks are free by then.
pub const LOCK_WAIT_MS_MAX: u64 = 30_000;
/// Time limit for waiting on a worker that fails and retries, for example while the disk is full.
/// It is long enough to notice space that is freed soon, and short enough for clients to get a
/// response.
pub const WORKER_RETRY_WAIT_MS_MAX: u64 = 10_000;
/// Time limit for waiting while no worker finishes anything. A table of 32 MiB, a block, or a
/// ledger segment of 256 MiB takes less on any working disk.
pub const WORKER_STALL_MS_MAX: u64 = 300_000;
/// Write rate, in bytes per second, when compaction is late by one table. It is half of that for
/// two tables, and so on. Two workers merge about this fast on one SATA disk.
pub const THROTTLED_BYTES_PER_S: u64 = 50_000_000;
/// The longest delay of one slowed write, so that even the largest batch does not seem to hang.
pub const THROTTLE_DELAY_MS_MAX: u64 = 1_000;
/// The longest timeout of a transaction. An abandoned transaction holds its locks for this time.
pub const TRANSACTION_MS_MAX: u64 = 3_600_000;
/// Locks of one transaction. Each needs about forty bytes until the transaction ends.
pub const TRANSACTION_LOCKS_MAX: usize = 1_000_000;
/// Ranges and filters read by one transaction. Every write to the collection is compared with each.
pub const TRANSACTION_PREDICATES_MAX: usize = 1_000;
/// Prepared, unresolved transactions in one shard. Each holds its locks and is part of every
/// restart point. More than this means that a coordinator is faulty.
pub const PREPARED_TRANSACTIONS_MAX: usize = 10_000;
/// Log entries of all prepared transactions in one shard: two transactions of the maximum size.
/// They are held in memory and repeated in every restart point.
pub const PREPARED_BYTES_MAX: u64 = 2 * BATCH_BYTES_MAX as u64;
/// Shards of one transaction. Each needs a message in both rounds and a digest in the decision.
pub const PARTICIPANTS_MAX: usize = 256;
/// Exclusive locks of one prepared transaction: for each record a key and some unique values.
pub const PREPARED_LOCKS_MAX: usize = 10 * BATCH_RECORDS_MAX;
/// Decisions of one shard that not all participants have acknowledged. At the limit, the shard
/// prepares no further transactions until some are acknowledged.
pub const UNACKNOWLEDGED_DECISIONS_MAX: usize = 100_000;
/// How long the outcome of a transaction over several shards is available. Clients retry for 24
/// hours; this is twice as long. The value is part of the format, because all replicas must forget
/// an outcome at the same log entry.
pub const TXN_OUTCOME_RETENTION_MS: u64 = 48 * 3_600_000;
/// Outcomes that one shard remembers, about 12 MB of its restart point. Beyond the limit, the
/// oldest are forgotten early, and transactions that began before them are refused. The value is
/// part of the format, like [`TXN_OUTCOME_RETENTION_MS`].
pub const TXN_OUTCOMES_MAX: usize = 1 << 18;
/// How far the start time in a transaction's id may be ahead of this clock. When the outcome of an
/// id from a faster clock is forgotten, other transactions would be refused as too old.
pub const START_TIME_SKEW_MS_MAX: u64 = 60_000;
/// Nesting of filters. Bounds the recursion of parsing and matching; part of the public API.
pub const FILTER_DEPTH_MAX: usize = 32;
/// Conditions and nested filters of one filter. Each may be evaluated for every record.
pub const FILTER_CONDITIONS_MAX: usize = 1000;
/// Values in all `$in` and `$nin` lists of one filter. Each may need a lookup in an index.
pub const FILTER_VALUES_MAX: usize = 10_000;
/// Words in all operands of `$words` of one filter. Each may need a search in the tables of an index.
pub const FILTER_WORDS_MAX: usize = 256;
/// Networks in all operands of `$cidr` of one filter. Each is compared with every record.
pub const FILTER_NETWORKS_MAX: usize = 1000;
/// The compiled programs of all operands of `$regex` of one filter. This is enough for 64 typical patterns. The time
/// to match a text grows with the size of the program.
pub const FILTER_PATTERN_PROGRAM_BYTES_MAX: usize = 4 << 20;
/// One operand of `$words`. It is folded before its words are counted.
pub const WORD_SEARCH_BYTES_MAX: usize = 16 << 10;
/// Values in a request besides its filter and its documents. Each needs 32 bytes or more when it is decoded. A document
/// of the maximum size has no room for this many different values.
pub const ARGUMENT_VALUES_MAX: usize = 1 << 22;
/// Errors of a filter that are reported together. They suffice to correct it and keep the response
/// small.
pub const FILTER_VIOLATIONS_MAX: usize = 100;
/// Elements of an indexed array. Each becomes an index entry, and all are written with the record.
pub const INDEX_ELEMENTS_MAX: usize = 1000;
/// All keys of one document in one index. An array multiplies the values of the other fields.
pub const INDEX_KEYS_BYTES_MAX: usize = 1 << 20;
/// The beginning of a word that a word index stores. Longer words are mostly hashes, which differ early. Part of the
/// format.
pub const WORD_KEY_BYTES_MAX: usize = 32;
/// Keys of one document in a word index, within [`INDEX_KEYS_BYTES_MAX`]. Every search reads a document with more.
/// Part of the format.
pub const WORD_KEYS_MAX: usize = INDEX_KEYS_BYTES_MAX / WORD_KEY_BYTES_MAX;
/// Fields of one sort. The same limit as for an index.
pub const SORT_FIELDS_MAX: usize = 16;
/// Fields that form the groups of an aggregation. The same limit as for a sort.
pub const GROUP_FIELDS_MAX: usize = 16;
/// Sums and other values of each group of an aggregation.
pub const AGGREGATE_VALUES_MAX: usize = 100;
/// Memory for the groups of an aggregation in one pass over the records, with a small memory budget. The same limit as
/// for a sort.
pub const AGGREGATE_BYTES_MIN: u64 = 64 << 20;
/// With a larger budget, the groups may use the budget divided by this number.
pub const AGGREGATE_MEMORY_DIVISOR: u64 = 4;
/// Passes of an aggregation over the records. Their time grows with the square of the number of groups.
pub const AGGREGATE_PASSES_MAX: u64 = 64;
/// Memory for the groups that an aggregation returns. They are sorted together, and returned as one list.
pub const AGGREGATE_RESULT_BYTES_MAX: u64 = 256 << 20;
/// Fields that the setting `columns` names or forbids, and columns that one query reads. It holds a stripe of each in
/// memory.
pub const NAMED_COLUMNS_MAX: usize = 32;
/// Paths of one projection.
pub const PROJECTION_FIELDS_MAX: usize = 1000;
/// Records that may be read to count the values that a query has skipped, even if the query reads fewer. This takes a
/// few milliseconds.
pub const WARNING_SCAN_RECORDS_MIN: u64 = 20_000;
/// Records of a sort that are examined for amounts and times as text: so many that it reads, and so many that it
/// returns.
pub const SORT_SAMPLE_RECORDS_MAX: u64 = 1000;
/// Records whose field names are compared with a field that a query has found in no record.
pub const FIELD_NAME_SAMPLE_RECORDS_MAX: usize = 100;
/// What imports remember about a collection. Each revision of its descriptor contains a copy.
pub const IMPORT_PROFILE_BYTES_MAX: usize = 256 << 10;
/// The setting `time_format`. It is interpreted for each value.
pub const TIME_FORMAT_BYTES_MAX: usize = 100;
/// Fields of a filter whose type mismatches are counted. Each needs a query of its own.
pub const MISMATCH_FIELDS_MAX: usize = 16;
/// Ranges that a plan reads in one index. A whole `$in` list can become single points.
pub const PLAN_RANGES_MAX: usize = FILTER_VALUES_MAX;
/// The total size of the bounds of these ranges. Beyond it, the plan reads one wider range.
pub const PLAN_RANGES_BYTES_MAX: usize = 4 << 20;
/// The position in a cursor: an index key and some reserve. Cursors are part of URLs and bodies.
pub const CURSOR_POSITION_BYTES_MAX: usize = 32 << 10;
/// A schema in canonical encoding. It is part of a record in the system collection and is read at
/// every open.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// Nesting of arrays and objects in a schema, and length of a `$ref` chain. Bounds recursion.
pub const SCHEMA_DEPTH_MAX: usize = 64;
/// Nodes and edges of a compiled schema, and steps to build them. Where a `$ref` has sibling
/// keywords, the combinations of schemas that apply together could grow without limit. A flat
/// schema of the maximum size needs about two thirds.
pub const SCHEMA_NODES_MAX: usize = 1 << 18;
/// Steps to compare two schemas. Two flat schemas of the maximum size need about a third. Only
/// schemas whose parts can be paired in many ways exceed the limit; they are reported as
/// incompatible.
pub const SCHEMA_COMPARE_STEPS_MAX: usize = 1 << 20;
/// Values visited while a document is checked against `anyOf`, `oneOf` and `not`. A document of the
/// maximum size needs a quarter of this for one union.
pub const SCHEMA_CHECK_STEPS_MAX: usize = 1 << 26;
/// Depth of nested unions, in a schema and in a document together. Bounds recursion.
pub const SCHEMA_UNION_DEPTH_MAX: usize = 300;
/// The text of a regular expression. Two bytes such as `\w` expand to kilobytes before any other limit
/// applies.
pub const SCHEMA_PATTERN_BYTES_MAX: usize = 1024;
/// The compiled programs of all patterns of a schema. Bounds the expansion of nested repetitions,
/// and the time to compile them. Enough for `\p{L}{1,255}`, or for 512 typical patterns.
pub const SCHEMA_PATTERN_PROGRAM_BYTES_MAX: usize = 32 << 20;
/// The cache that a pattern keeps per matching thread to speed up the next match.
pub const SCHEMA_PATTERN_CACHE_BYTES_MAX: usize = 512 << 10;
/// Defaults of a schema, including the defaults nested in them. Nesting multiplies their size.
pub const SCHEMA_DEFAULT_BYTES_MAX: usize = 4 << 20;
/// Fields whose defaults a collection adds to older records. Each read of such a record visits all of them.
pub const ADDED_DEFAULTS_MAX: usize = 1000;
/// Violations listed in one error. Further ones are only counted.
pub const VIOLATIONS_MAX: usize = 100;
/// Characters of the value in a violation. Enough to recognise it without repeating a whole
/// document.
pub const VIOLATION_FOUND_CHARS_MAX: usize = 80;
/// Characters of the path in a violation. Field names can be as long as a document.
pub const VIOLATION_PATH_CHARS_MAX: usize = 1024;
/// Faults of ledgers that a verification lists. On a damaged disk, each of many millions of blocks can have one, and a
/// list of them would not fit into memory.
pub const LEDGER_FAULTS_MAX: usize = 1_000_000;
/// The address of a cluster node, host and port. The longest host name has 253 bytes.
pub const MEMBER_ADDRESS_BYTES_MAX: usize = 512;
/// Nodes of one Raft group, including learners. The leader sends every entry to each of them.
pub const RAFT_MEMBERS_MAX: usize = 256;
/// Configurations that are joint at the same time: two during a change, more only if changes queue
/// up.
pub const RAFT_CONFIGS_MAX: usize = 16;
/// Bytes of Raft log entries read at a time, unless a single entry is larger. Lagging followers get
/// messages of this size.
pub const RAFT_READ_BYTES_MAX: usize = 1 << 20;
/// Bytes of committed entries that wait on a follower while it applies an earlier one. Above this,
/// the follower delays its response to the leader. A new leader must apply them before it can write.
pub const RAFT_BACKLOG_BYTES_MAX: usize = 8 << 20;
/// The same limit as a number of entries. Each of them can take a place in a queue of openraft.
pub const RAFT_BACKLOG_ENTRIES_MAX: u64 = 4096;
/// Bytes of large entries that the followers of all groups of a node apply at the same time, unless
/// a single entry is larger.
pub const RAFT_APPLY_BYTES_MAX: usize = 16 << 20;
/// Bytes of Raft log entries per write, unless a single entry is larger. A larger append needs
/// several writes but only one sync.
pub const RAFT_WRITE_BYTES_MAX: usize = 4 << 20;
/// An open database follows a jump of the machine's wall clock immediately by up to this much. Time
/// servers correct smaller differences by a step.
pub const CLOCK_STEP_MS_MAX: i64 = 1_000;
/// The rest of a jump is followed by one second in this many seconds. After a pause of ten minutes,
/// the times of a virtual machine are correct again after three hours. A clock that is wrong for an
/// hour changes times by three minutes.
pub const CLOCK_CORRECTION_DIVISOR: i64 = 20;
/// Differences between commit times and the machine's clock are reported from this size on. Smaller
/// ones disappear without action.
pub const CLOCK_SKEW_MS_MAX: i64 = 60_000;
/// Opening a database reports a clock that is further ahead of the last commit than this. Few
/// databases are idle for longer, and a wrong date is often off by years.
pub const CLOCK_IDLE_MS_MAX: i64 = 30 * 24 * 3_600_000;
/// A database believes that this much time has passed since it last ran, and doubts a longer gap. So a nightly job
/// causes no doubt, and neither does a wrong time zone.
pub const CLOCK_GAP_MS_MAX: i64 = 2 * 24 * 3_600_000;
/// How long a gap stays doubted. The operator needs time to see the warning and correct the clock.
pub const CLOCK_DOUBT_DURATION_MS: i64 = 24 * 3_600_000;
/// A longer gap stays doubted until a user confirms the clock. A yearly job needs no confirmation.
pub const CLOCK_UNCONFIRMED_MS_MAX: i64 = 400 * 24 * 3_600_000;
/// The longest minimum age of records: a hundred years. It cannot be lowered, so a mistyped number would last for
/// ever.
pub const RETAIN_MIN_DAYS_MAX: u64 = 36_525;
/// A longer minimum needs a confirmation. Most laws on bookkeeping require at most ten years.
pub const RETAIN_MIN_UNCONFIRMED_DAYS_MAX: u64 = 3_660;
/// How long a node waits until its Raft group commits a batch. After that, the outcome of the batch
/// is unknown.
pub const PROPOSAL_WAIT_MS_MAX: u64 = 10_000;
