//! The limits of one request, each with its reason. The server limits the size of its body.

/// Records of a request. SDKs send 512 by default, and the Collector 8,192. An empty record has only two bytes, so the
/// size of the body is not enough as a limit.
pub const RECORDS_MAX: u64 = 100_000;
/// All documents of a request, which are held in memory. Each contains the attributes of its resource and scope, so
/// they can be much larger than the body.
pub const REQUEST_DOCUMENTS_BYTES_MAX: u64 = 128 << 20;
/// Values of one record, resource or scope. An empty one has two bytes in a request, and up to 200 in memory.
pub const VALUES_MAX: u64 = 250_000;
/// Nesting of arrays and maps in a value. Deeper parts are stored as they were sent. A map has four levels in JSON,
/// and the parser accepts 128.
pub const DEPTH_MAX: usize = 24;
