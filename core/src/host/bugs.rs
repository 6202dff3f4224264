//! Seeded defects, which test the test suites (`cargo xtask soak bugs`). `core/bugs.txt` lists them.
//!
//! They exist only in a build with `cfg(bug)`, which `build.rs` sets if `BLOCKDB_BUG` is set. Such a build contains
//! all of them, and the variable names the one that the running program has. In every other build `seeded_bug!` is the
//! constant `false`, and the variable is never read.

use std::sync::LazyLock;

const ENV_VAR: &str = "BLOCKDB_BUG";
/// The value of the variable for a build with all defects, and for a program that has none of them.
const BUILD_ALL_BUGS: &str = "any";
const BUG_LIST: &str = include_str!("../../bugs.txt");

/// The defect that this program has. The text is empty or [`BUILD_ALL_BUGS`] if it has none.
static ACTIVE_BUG: LazyLock<String> = LazyLock::new(|| {
    let name = std::env::var(ENV_VAR).unwrap_or_default();
    let is_known = name.is_empty() || name == BUILD_ALL_BUGS || is_listed(&name);
    assert!(is_known, "{ENV_VAR}={name}: core/bugs.txt lists no such defect");
    name
});

/// Whether this program has the defect with this name. A name that `core/bugs.txt` does not list does not compile.
macro_rules! seeded_bug {
    ($name:literal) => {
        cfg!(bug)
            && $crate::host::bugs::is_active_bug(const { $crate::host::bugs::assert_listed($name) })
    };
}
pub(crate) use seeded_bug;

pub(crate) fn is_active_bug(name: &str) -> bool {
    *ACTIVE_BUG == name
}

/// Returns `name`. Called at compile time, where a panic is a compile error.
pub(crate) const fn assert_listed(name: &str) -> &str {
    assert!(is_listed(name), "core/bugs.txt lists no such defect");
    name
}

/// Whether a line of the list begins with `name` and a space.
const fn is_listed(name: &str) -> bool {
    let list = BUG_LIST.as_bytes();
    let name = name.as_bytes();
    let mut line_start = 0;
    while line_start + name.len() < list.len() {
        let mut matched_len = 0;
        while matched_len < name.len() && list[line_start + matched_len] == name[matched_len] {
            matched_len += 1;
        }
        if matched_len == name.len() && list[line_start + matched_len] == b' ' {
            return true;
        }
        while line_start < list.len() && list[line_start] != b'\n' {
            line_start += 1;
        }
        line_start += 1;
    }
    false
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn only_whole_names_of_the_list_are_defects() {
        assert!(is_listed("skip_log_sync") && is_listed("report_without_sync"));
        for unlisted_name in ["", "any", "skip_log", "log_sync", "crash"] {
            assert!(!is_listed(unlisted_name), "{unlisted_name:?}");
        }
    }
}
