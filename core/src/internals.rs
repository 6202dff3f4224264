//! All modules of the engine, for the suites, the benchmarks and the tests of other crates. No product code may use them;
//! `core/tests/modules.rs` checks this. `docs/internals/architecture.md` describes them.

/// A private module cannot be exported, so each gets a public one with the same contents.
macro_rules! export {
    ($($module:ident),*) => {$(
        #[doc = concat!("The contents of `core/src/", stringify!($module), "`.")]
        pub mod $module {
            pub use crate::$module::*;
        }
    )*};
}

export!(
    access,
    archive,
    backup,
    collection,
    database,
    disk,
    erasure,
    host,
    ledger,
    limits,
    lsm,
    maps,
    query,
    schema,
    shard,
    transaction,
    verify,
    wal
);
#[cfg(feature = "cluster")]
export!(raft);
#[cfg(all(feature = "cluster", feature = "client"))]
export!(multi_raft);
