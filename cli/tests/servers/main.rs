//! Tests the commands that keep running, each as a process: a server, a witness and a monitor. `answers`
//! tests completeness proofs, `liar` a server that signs false data, `replacement` servers that replace a
//! lost one, and `follow` the capture of PostgreSQL tables. `moto` is a mock of S3.

#[path = "../../../server/storage/tests/moto/mod.rs"]
mod moto;
#[path = "../shell/mod.rs"]
mod shell;

mod alarms;
mod answers;
mod buckets;
mod certs;
mod direct_backups;
mod findings;
mod follow;
mod follow_config;
mod forwarding;
mod init;
mod liar;
mod memory;
mod misbehaving_clients;
mod monitor;
mod network;
mod older_copy;
mod operator;
#[cfg(target_os = "linux")]
mod other_user;
mod protections;
mod readers;
mod replacement;
mod restore;
mod scrubs;
mod serve;
mod server_folder;
mod server_kill;
mod storage_faults;
mod ui;
mod verify;
mod witness;
