//! The BlockDB server. It serves one embedded database over gRPC and HTTP on one port.
//!
//! ```text
//!   transport ─▶ requests ─▶ node ─▶ router ─┬─ grpc     the service of proto/blockdb/v1
//!   (sockets,    (limits,    (in a           ├─ http     /v1 and OpenAPI
//!    TLS)         access)     cluster)       ├─ health   /health, /metrics
//!                                            ▼
//!                                  App: the database, open transactions, feeds
//!                                            │ most calls run on threads for blocking work
//!                                            ▼
//!                                    blockdb::Db, the same as embedded ◀── jobs: backups, witnesses, time stamps
//! ```
//!
//! `process` puts these parts together. A folder uses only those before it in this order: `logs`, `transport`,
//! `requests`, `http`, `jobs`, `node`, `grpc`, `health`, `process`, `setup`. All of them use the shared state in `config`, `app`
//! and `context`, which has a piece of each part. `add_ons` is the interface of the parts that a program can leave out.
//!
//! The server translates protocols, checks access and enforces limits. The engine makes all decisions about records.
//! Each request uses bounded memory and time, and a panic ends only the request that caused it. A storage error after
//! which the engine stops writing ends the process, so that no client gets a wrong answer.

mod add_on_kind;
pub mod add_ons;
pub mod app;
pub mod config;
pub mod context;
pub mod grpc;
mod health;
pub mod http;
pub mod jobs;
mod logs;
pub mod node;
pub mod process;
pub mod requests;
pub mod setup;
pub mod tasks;
pub mod timer_alignment;
mod transport;

use blockdb::{Options, Result};

pub use app::App;
pub use config::{Config, ConfigSources};
pub use health::readiness::check_ready;
pub use jobs::backups::in_program::with_backup;
pub use jobs::protections::requires_tokens;
pub use process::serve::Server;
#[cfg(windows)]
pub use process::signals::begin_windows_service;
pub use process::{NodeFolder, run, run_node};
pub use requests::admission::memory::on_memory_pressure;
pub use transport::tls::authority;
pub use transport::tls::subject_alt_names;

/// Lets several processes use a folder at the same time. The first one that opens it serves the others over a Unix socket in
/// the folder, or on Windows over a port of this machine. When it ends, another one takes over. Their calls continue, and no
/// write is lost or executed twice. All processes need this option, and the same durability.
///
/// Transactions that are open at that moment fail with `conflict`, and [`Db::transaction`](blockdb::Db::transaction) runs them
/// again. Scans and bulk inserts fail with `unavailable`.
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// use blockdb::{Options, doc};
/// let db = blockdb_server::shared(Options::new())?.open(dir.path().join("data"))?;
/// db.collection("default").insert(doc! { "hello": "world" })?;
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn shared(options: Options) -> Result<Options> {
    Ok(options.shared_by(std::sync::Arc::new(process::local_clients::LocalServerFactory)))
}
