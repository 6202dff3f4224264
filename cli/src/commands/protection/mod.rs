//! Commands for erasure and retention, for keys, and for access to a server.

pub mod access;
pub mod backup_note;
#[cfg(feature = "server")]
pub mod certs;
pub mod data_subject;
pub mod encrypt;
pub mod erase;
pub mod erasures;
pub mod expire;
pub mod forwarded;
pub mod hold;
pub mod key;
