//! Tests the commands that keep running, each as a process: a server, a witness and a monitor.

#[path = "../../../libs/storage/tests/moto/mod.rs"]
mod moto;
#[path = "../shell/mod.rs"]
mod shell;

mod alarms;
mod answers;
mod buckets;
mod certs;
mod crowd;
mod direct_backups;
mod follow;
mod following;
mod init;
mod liar;
mod monitor;
mod network;
mod older_copy;
mod operator;
mod protections;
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
