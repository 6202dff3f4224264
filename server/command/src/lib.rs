//! What the programs `blockdb` and `blockdb-server` share: the global options, the form of notes and errors, the allocator,
//! and the commands `serve`, `init` and `health`. Each of these commands returns the text for standard output.

pub mod allocator;
pub mod exit;
#[cfg(feature = "server")]
pub mod health;
#[cfg(feature = "server")]
pub mod init;
pub mod open;
pub mod options;
pub mod output;
#[cfg(feature = "server")]
pub mod serve;
#[cfg(feature = "server")]
pub mod server_folder;
