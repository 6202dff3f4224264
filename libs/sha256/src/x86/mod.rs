//! The SHA-256 implementations for 64-bit x86. Each hashes several messages at once, one in each *lane*.

#![expect(unsafe_code, reason = "vectors and arrays of the same size are converted")]

mod avx2;
mod avx512;
pub(crate) mod sha;
mod sse2;

use crate::code::{Implementation, LaneFunctions, PORTABLE, Width};

/// Preferred ones first.
pub(crate) static IMPLEMENTATIONS: [Implementation; 5] = [
    Implementation {
        name: "avx512",
        is_available: || {
            is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512bw")
        },
        width: Width::Sixteen(LaneFunctions {
            compress: avx512::compress,
            hash_pairs: Some(avx512::hash_pairs),
            // A block of all lanes takes as long as six or seven with SHA instructions, by the figures
            // on this crate's first page. `sha2` uses them where they exist.
            sequential_count_max: || if has_sha() { 6 } else { 1 },
        }),
    },
    Implementation {
        name: "sha",
        is_available: has_sha,
        width: Width::Two(LaneFunctions {
            compress: sha::compress,
            hash_pairs: None,
            sequential_count_max: || 1,
        }),
    },
    Implementation {
        name: "avx2",
        is_available: || is_x86_feature_detected!("avx2"),
        width: Width::Eight(LaneFunctions {
            compress: avx2::compress,
            hash_pairs: Some(avx2::hash_pairs),
            sequential_count_max: || 1,
        }),
    },
    Implementation {
        name: "sse2",
        is_available: || is_x86_feature_detected!("sse2"),
        width: Width::Four(LaneFunctions {
            compress: sse2::compress,
            hash_pairs: Some(sse2::hash_pairs),
            sequential_count_max: || 1,
        }),
    },
    PORTABLE,
];

fn has_sha() -> bool {
    is_x86_feature_detected!("sha")
        && is_x86_feature_detected!("ssse3")
        && is_x86_feature_detected!("sse4.1")
}
