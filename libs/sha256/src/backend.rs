//! The choice of the code that hashes batches.

use std::ffi::OsString;
use std::fmt;
use std::sync::LazyLock;

use crate::Hash;
use crate::code::{CODES, Code, Width};
use crate::{lanes, pair, short};

/// The environment variable that chooses a code by its name.
const VARIABLE: &str = "BLOCKDB_SHA256";

/// Code that hashes a batch of messages. A value exists only for code that this processor can run.
#[derive(Clone, Copy)]
pub struct Backend(&'static Code);

/// The code that was chosen when the first batch was hashed.
struct Choice {
    backend: Backend,
    /// The value of the variable, if it names no code that can run here.
    refused: Option<String>,
}

static CHOICE: LazyLock<Choice> = LazyLock::new(|| Choice::of(std::env::var_os(VARIABLE)));

impl Choice {
    /// The code named `wanted`, or else the preferred one.
    fn of(wanted: Option<OsString>) -> Choice {
        let wanted = wanted.map(|name| name.to_string_lossy().into_owned());
        let preferred = Backend::preferred();
        let Some(name) = wanted else { return Choice { backend: preferred, refused: None } };
        match Backend::all().find(|backend| backend.name() == name) {
            Some(backend) => Choice { backend, refused: None },
            None => Choice { backend: preferred, refused: Some(name) },
        }
    }
}

impl fmt::Display for Choice {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.backend.fmt(out)?;
        match &self.refused {
            Some(name) => write!(out, "; {VARIABLE}={name:?} names no code for this processor"),
            None => Ok(()),
        }
    }
}

/// The code in use and how many messages it hashes at once, such as `avx512 (16 at once)`. Also
/// reports whether the environment variable `BLOCKDB_SHA256` was ignored, because it names no code that can run.
pub fn description() -> String {
    CHOICE.to_string()
}

impl Backend {
    /// The code that [`hash_each`](crate::hash_each) and [`hash_pairs`](crate::hash_pairs) use. It is
    /// chosen at the first call and kept.
    pub fn in_use() -> Backend {
        CHOICE.backend
    }

    /// The first code that this processor can run, but AVX-512 only if there are SHA instructions, too. On the one
    /// processor measured without them (Skylake), AVX2 loaded records faster, probably because vectors of 512 bits lower
    /// the clock.
    fn preferred() -> Backend {
        let has_sha = Backend::all().any(|backend| backend.name() == "sha");
        let mut usable = Backend::all().filter(|backend| has_sha || backend.name() != "avx512");
        usable.next().expect("the last code runs everywhere")
    }

    /// All codes that this processor can run, the fastest ones first.
    pub fn all() -> impl Iterator<Item = Backend> {
        CODES.iter().filter(|code| (code.is_available)()).map(Backend)
    }

    /// The name, as in the table on this crate's first page.
    pub fn name(self) -> &'static str {
        self.0.name
    }

    /// How many messages are hashed at once.
    pub fn lanes(self) -> usize {
        match self.0.width {
            Width::One => 1,
            Width::Two(_) => 2,
            Width::Four(_) => 4,
            Width::Eight(_) => 8,
            Width::Sixteen(_) => 16,
        }
    }

    /// [`hash_each`](crate::hash_each) with this code.
    ///
    /// # Panics
    /// If `messages` and `hashes` have different lengths.
    pub fn hash_each<const PARTS: usize>(self, messages: &[[&[u8]; PARTS]], hashes: &mut [Hash]) {
        assert_eq!(messages.len(), hashes.len(), "each message has one hash");
        match &self.0.width {
            Width::One => lanes::hash_one_by_one(messages, hashes),
            Width::Two(functions) => lanes::hash_each(functions, messages, hashes),
            Width::Four(functions) => lanes::hash_each(functions, messages, hashes),
            Width::Eight(functions) => lanes::hash_each(functions, messages, hashes),
            Width::Sixteen(functions) => lanes::hash_each(functions, messages, hashes),
        }
    }

    /// [`hash_arrays`](crate::hash_arrays) with this code.
    ///
    /// # Panics
    /// If `messages` and `hashes` have different lengths.
    pub fn hash_arrays<const L: usize>(self, messages: &[[u8; L]], hashes: &mut [Hash]) {
        assert_eq!(messages.len(), hashes.len(), "each message has one hash");
        if L > short::BYTES_MAX {
            let parts: Vec<[&[u8]; 1]> = messages.iter().map(|message| [&message[..]]).collect();
            return self.hash_each(&parts, hashes);
        }
        match &self.0.width {
            Width::One => short::hash_one_by_one(messages, hashes),
            Width::Two(functions) => short::hash_each(functions, messages, hashes),
            Width::Four(functions) => short::hash_each(functions, messages, hashes),
            Width::Eight(functions) => short::hash_each(functions, messages, hashes),
            Width::Sixteen(functions) => short::hash_each(functions, messages, hashes),
        }
    }

    /// [`hash_pairs`](crate::hash_pairs) with this code.
    ///
    /// # Panics
    /// If `pairs` and `parents` have different lengths.
    pub fn hash_pairs(self, prefix: u8, pairs: &[[Hash; 2]], parents: &mut [Hash]) {
        assert_eq!(pairs.len(), parents.len(), "each pair has one parent");
        match &self.0.width {
            Width::One => pair::hash_one_by_one(prefix, pairs, parents),
            Width::Two(functions) => pair::hash_pairs(functions, prefix, pairs, parents),
            Width::Four(functions) => pair::hash_pairs(functions, prefix, pairs, parents),
            Width::Eight(functions) => pair::hash_pairs(functions, prefix, pairs, parents),
            Width::Sixteen(functions) => pair::hash_pairs(functions, prefix, pairs, parents),
        }
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} ({} at once)", self.name(), self.lanes())
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

impl PartialEq for Backend {
    fn eq(&self, other: &Self) -> bool {
        self.name() == other.name()
    }
}

impl Eq for Backend {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_chooses_a_code_and_a_name_that_cannot_run_is_reported() {
        for backend in Backend::all() {
            let choice = Choice::of(Some(backend.name().into()));
            assert_eq!((choice.backend, choice.refused), (backend, None));
        }
        let preferred = Choice::of(None);
        assert_eq!(preferred.backend, Backend::preferred());
        assert_eq!(preferred.to_string(), preferred.backend.to_string());
        let choice = Choice::of(Some("avx1024".into()));
        assert_eq!(choice.backend, preferred.backend);
        assert!(
            choice
                .to_string()
                .ends_with(r#"; BLOCKDB_SHA256="avx1024" names no code for this processor"#)
        );
    }
}
