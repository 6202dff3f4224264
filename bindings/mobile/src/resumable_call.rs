//! Resumable calls, which need no thread while they wait for a lock or for new records. `NativeResumableCall` is one
//! such call.

use blockdb::api::calls::CallerDrivenCall;

/// A call that the Kotlin and Swift layers run on their own threads. It runs between `enter` and `leave_turn`. If it has
/// to wait, they await `ready` and run it again.
#[derive(Debug, Default, uniffi::Object)]
pub struct NativeResumableCall(CallerDrivenCall);

#[uniffi::export]
impl NativeResumableCall {
    /// Creates a call.
    #[uniffi::constructor]
    pub fn new() -> Self {
        NativeResumableCall::default()
    }

    /// Marks the current thread as running the call.
    pub fn enter(&self) {
        self.0.enter();
    }

    /// Ends the wait of the call, so that `ready` returns.
    pub fn cancel(&self) {
        self.0.cancel();
    }

    /// Returns when the call has to run again.
    pub async fn ready(&self) {
        self.0.ready().await;
    }
}

/// Ends the last `enter` of the current thread. Returns false if the call has to wait, and its result is invalid. This
/// needs no object, because a cancelled caller may already have released it.
#[uniffi::export]
pub fn leave_turn() -> bool {
    CallerDrivenCall::leave()
}
