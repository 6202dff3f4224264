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
    collection,
    database,
    disk,
    host,
    ledger,
    limits,
    log,
    maps,
    shard,
    table,
    transaction
);
#[cfg(feature = "cluster")]
export!(cluster);
#[cfg(all(feature = "cluster", feature = "client"))]
export!(groups);
