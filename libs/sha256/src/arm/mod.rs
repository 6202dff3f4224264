//! The SHA-256 implementations for 64-bit ARM.

#![expect(unsafe_code, reason = "vectors and arrays of the same size are converted")]

mod neon;
mod sha;

use std::arch::is_aarch64_feature_detected;

use crate::code::{Implementation, LaneFunctions, PORTABLE, Width};

/// Preferred ones first.
pub(crate) static IMPLEMENTATIONS: [Implementation; 3] = [
    Implementation {
        name: "sha",
        is_available: || is_aarch64_feature_detected!("sha2"),
        width: Width::Two(LaneFunctions {
            compress: sha::compress,
            hash_pairs: None,
            // With at most this many messages left, hashing them one after the other is faster.
            sequential_count_max: || 1,
        }),
    },
    Implementation {
        name: "neon",
        is_available: || is_aarch64_feature_detected!("neon"),
        width: Width::Four(LaneFunctions {
            compress: neon::compress,
            hash_pairs: Some(neon::hash_pairs),
            sequential_count_max: || 1,
        }),
    },
    PORTABLE,
];
