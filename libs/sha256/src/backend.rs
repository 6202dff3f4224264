//! The choice of the SHA-256 implementation (`Implementation`) that hashes batches.

use std::ffi::OsString;
use std::fmt;
use std::sync::LazyLock;

use crate::Hash;
use crate::code::{IMPLEMENTATIONS, Implementation, Width};
use crate::{lanes, pair, single_block};

/// The environment variable that chooses a backend by its name.
const BACKEND_ENV_VAR: &str = "BLOCKDB_SHA256";

/// An implementation that hashes a batch of messages. A value exists only if this processor can run it.
#[derive(Clone, Copy)]
pub struct Backend(&'static Implementation);

/// The backend that was chosen when the first batch was hashed.
struct BackendChoice {
    backend: Backend,
    /// The value of the variable, if it names no backend that can run here.
    rejected_name: Option<String>,
}

static CHOICE: LazyLock<BackendChoice> =
    LazyLock::new(|| BackendChoice::from_name(std::env::var_os(BACKEND_ENV_VAR)));

impl BackendChoice {
    /// The backend named `requested_name`, or else the preferred one.
    fn from_name(requested_name: Option<OsString>) -> BackendChoice {
        let requested_name = requested_name.map(|name| name.to_string_lossy().into_owned());
        let preferred = Backend::preferred();
        let Some(name) = requested_name else {
            return BackendChoice { backend: preferred, rejected_name: None };
        };
        match Backend::all().find(|backend| backend.name() == name) {
            Some(backend) => BackendChoice { backend, rejected_name: None },
            None => BackendChoice { backend: preferred, rejected_name: Some(name) },
        }
    }
}

impl fmt::Display for BackendChoice {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.backend.fmt(out)?;
        match &self.rejected_name {
            Some(name) => {
                write!(out, "; {BACKEND_ENV_VAR}={name:?} names no code for this processor")
            }
            None => Ok(()),
        }
    }
}

/// The backend in use and how many messages it hashes at once, such as `avx512 (16 at once)`. Also reports
/// whether the environment variable `BLOCKDB_SHA256` was ignored, because it names no backend that can run.
pub fn description() -> String {
    CHOICE.to_string()
}

impl Backend {
    /// The backend that [`hash_each`](crate::hash_each) and [`hash_pairs`](crate::hash_pairs) use. It is chosen
    /// at the first call and kept.
    pub fn in_use() -> Backend {
        CHOICE.backend
    }

    /// The first backend that this processor can run, but AVX-512 only if there are SHA instructions, too. On the
    /// one processor measured without them (Skylake), AVX2 loaded records faster, probably because vectors of 512
    /// bits lower the clock.
    fn preferred() -> Backend {
        let has_sha = Backend::all().any(|backend| backend.name() == "sha");
        let mut usable = Backend::all().filter(|backend| has_sha || backend.name() != "avx512");
        usable.next().expect("the last code runs everywhere")
    }

    /// All backends that this processor can run, the fastest ones first.
    pub fn all() -> impl Iterator<Item = Backend> {
        IMPLEMENTATIONS.iter().filter(|implementation| (implementation.is_available)()).map(Backend)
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

    /// [`hash_each`](crate::hash_each) with this backend.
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

    /// [`hash_arrays`](crate::hash_arrays) with this backend.
    ///
    /// # Panics
    /// If `messages` and `hashes` have different lengths.
    pub fn hash_arrays<const L: usize>(self, messages: &[[u8; L]], hashes: &mut [Hash]) {
        assert_eq!(messages.len(), hashes.len(), "each message has one hash");
        if L > single_block::BYTES_MAX {
            let parts: Vec<[&[u8]; 1]> = messages.iter().map(|message| [&message[..]]).collect();
            return self.hash_each(&parts, hashes);
        }
        match &self.0.width {
            Width::One => single_block::hash_one_by_one(messages, hashes),
            Width::Two(functions) => single_block::hash_each(functions, messages, hashes),
            Width::Four(functions) => single_block::hash_each(functions, messages, hashes),
            Width::Eight(functions) => single_block::hash_each(functions, messages, hashes),
            Width::Sixteen(functions) => single_block::hash_each(functions, messages, hashes),
        }
    }

    /// [`hash_pairs`](crate::hash_pairs) with this backend.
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
    fn the_variable_chooses_a_backend_and_a_name_that_cannot_run_is_reported() {
        for backend in Backend::all() {
            let choice = BackendChoice::from_name(Some(backend.name().into()));
            assert_eq!((choice.backend, choice.rejected_name), (backend, None));
        }
        let preferred = BackendChoice::from_name(None);
        assert_eq!(preferred.backend, Backend::preferred());
        assert_eq!(preferred.to_string(), preferred.backend.to_string());
        let choice = BackendChoice::from_name(Some("avx1024".into()));
        assert_eq!(choice.backend, preferred.backend);
        assert!(
            choice
                .to_string()
                .ends_with(r#"; BLOCKDB_SHA256="avx1024" names no code for this processor"#)
        );
    }
}
