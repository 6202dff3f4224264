//! What BlockDB needs from Windows and the standard library does not offer: locks that do not hide the content of a file,
//! files and folders that other users cannot open, the free space of a disk, services, and Ctrl-C. This is a crate of its own,
//! because these calls are `unsafe`, which the engine forbids. On other systems it is empty.

#[cfg(windows)]
mod console;
#[cfg(windows)]
mod lock;
#[cfg(windows)]
mod path;
#[cfg(windows)]
mod permissions;
#[cfg(windows)]
mod security_descriptor;
#[cfg(windows)]
mod service;
#[cfg(windows)]
mod volume;

#[cfg(windows)]
pub use {
    console::send_ctrl_c,
    lock::{LockMode, try_lock, unlock},
    permissions::{create_private_dir, create_private_file, is_private, make_private},
    service::Service,
    volume::{free_bytes, volume_bytes},
};
