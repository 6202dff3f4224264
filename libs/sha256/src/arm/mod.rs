//! Codes for 64-bit ARM.

#![expect(unsafe_code, reason = "vectors and arrays of the same size are converted")]

mod neon;
mod sha;

use std::arch::is_aarch64_feature_detected;

use crate::code::{Code, Functions, PORTABLE, Width};

/// Preferred ones first.
pub(crate) static CODES: [Code; 3] = [
    Code {
        name: "sha",
        is_available: || is_aarch64_feature_detected!("sha2"),
        width: Width::Two(Functions { compress: sha::compress, hash_pairs: None, alone_max: || 1 }),
    },
    Code {
        name: "neon",
        is_available: || is_aarch64_feature_detected!("neon"),
        width: Width::Four(Functions {
            compress: neon::compress,
            hash_pairs: Some(neon::hash_pairs),
            alone_max: || 1,
        }),
    },
    PORTABLE,
];
