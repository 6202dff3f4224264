//! The allocator of both programs.

/// The server makes many small allocations that are freed by other threads. With the allocator of the C library, its
/// throughput is a fifth lower.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Lets the allocator return freed memory at once while a server is short of it. Otherwise it does so after some
/// seconds, which saves page faults.
#[cfg(feature = "server")]
fn adapt_to_memory_pressure(is_memory_short: bool) {
    const DEFAULT_PURGE_DELAY_MS: std::ffi::c_long = 1000;
    if is_memory_short {
        // Without a delay, the allocator forgets the memory that waits for its delay.
        mimalloc::collect(true);
    }
    let delay_ms = if is_memory_short { 0 } else { DEFAULT_PURGE_DELAY_MS };
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, delay_ms);
}

/// Lets the servers of this process adapt the allocator.
#[cfg(feature = "server")]
pub fn follow_memory_pressure() {
    blockdb_server::on_memory_pressure(adapt_to_memory_pressure);
}
