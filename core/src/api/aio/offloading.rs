//! Offloads calls of the blocking API to a thread pool. An async method wraps the blocking method that has
//! the same name.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::api::calls::{CallExecutor, CallFuture, run_blocking};
use crate::error::Result;

/// Runs a call of the blocking API on the thread pool. `call` runs again from its beginning after a wait.
pub fn offload_resumable<T: Send + 'static>(
    call: impl FnMut() -> Result<T> + Send + 'static,
) -> CallFuture<T> {
    CallExecutor::shared().run(call)
}

/// Makes a call that cannot run again, because it consists of several requests or consumes its input. It keeps its thread
/// while it waits. A panic, such as one of the caller's iterator, continues in the caller.
pub async fn offload_non_resumable<T: Send + 'static>(
    call: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let mut call = Some(call);
    let outcome = offload_resumable(move || {
        let call = call.take().expect("a call that keeps its thread runs once");
        Ok(run_blocking(|| catch_unwind(AssertUnwindSafe(call))))
    });
    outcome.await?.unwrap_or_else(|panic| resume_unwind(panic))
}

/// Defines async methods. Each calls the blocking method of the same name with owned arguments.
macro_rules! async_wrappers {
    ($($(#[$doc:meta])* $name:ident($($arg:ident: $kind:ident $ty:ty),*) -> $out:ty;)*) => {$(
        $(#[$doc])*
        pub async fn $name(&self, $($arg: async_wrappers!(@type $kind $ty)),*) -> $crate::error::Result<$out> {
            let blocking = self.0.clone();
            $(let $arg = $arg.to_owned();)*
            $crate::api::aio::offloading::offload_resumable(move || blocking.$name($(async_wrappers!(@pass $kind $arg)),*)).await
        }
    )*};
    (@type by_ref $ty:ty) => { &$ty };
    (@type by_value $ty:ty) => { $ty };
    (@pass by_ref $arg:ident) => { &$arg };
    (@pass by_value $arg:ident) => { $arg.clone() };
}
