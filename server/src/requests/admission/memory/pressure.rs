//! Tells the program when the budget is filling up. Its allocator may keep freed memory for later use, which is faster,
//! but can double the memory of a busy server.

use std::sync::OnceLock;

static HANDLER: OnceLock<fn(bool)> = OnceLock::new();

/// Calls `handler` with true when requests take much of a server's memory budget, and with false when this has ended.
/// Only the first call has an effect.
pub fn on_memory_pressure(handler: fn(bool)) {
    HANDLER.get_or_init(|| handler);
}

/// Whether a budget is under pressure.
#[derive(Debug, Default)]
pub(super) struct Pressure(bool);

impl Pressure {
    /// The pressure begins at half of `bytes_max`. It ends at a quarter, so that it does not change with each request.
    pub fn update(&mut self, used_bytes: u64, bytes_max: u64) {
        let is_high = used_bytes > bytes_max / if self.0 { 4 } else { 2 };
        if is_high != std::mem::replace(&mut self.0, is_high) {
            HANDLER.get().into_iter().for_each(|handler| handler(is_high));
        }
    }
}
