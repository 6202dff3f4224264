//! Seeded defects, which test the test suites (`cargo xtask soak bugs`). `core/bugs.txt` lists them.
//!
//! They exist only with the feature `seeded-defects`. In every other build, `seeded_bug!` is the constant `false`.

/// Whether the running test program has the defect with this name.
#[cfg(feature = "seeded-defects")]
macro_rules! seeded_bug {
    ($name:literal) => {
        std::env::var("BLOCKDB_BUG").is_ok_and(|active_bug| active_bug == $name)
    };
}

#[cfg(not(feature = "seeded-defects"))]
macro_rules! seeded_bug {
    ($name:literal) => {
        false
    };
}

pub(crate) use seeded_bug;
