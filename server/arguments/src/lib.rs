//! Reads and checks the arguments that mean the same in commands, requests and packages: periods and output paths.

#[allow(
    clippy::disallowed_methods,
    reason = "the engine's file-system trait is only for database files"
)]
pub mod output_path;
pub mod period;
