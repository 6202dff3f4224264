//! Delivers responses to the event loop of one JavaScript thread, and cancels its requests.

use std::collections::HashMap;
use std::sync::Arc;

use blockdb::api::calls::Call;
use blockdb::unstable::system::Mutex;
use napi::Env;
use napi::bindgen_prelude::{Buffer, BufferSlice, Either3, FnArgs, Function};
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use napi_derive::napi;

use crate::Handle;
use crate::response::NativeResponse;

/// Shorter responses are copied. A buffer with native memory needs a finalizer, which costs more than such a copy.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// A response as passed to JavaScript.
type AsyncResponse = Either3<BufferSlice<'static>, Buffer, Handle>;

/// Sends responses to the event loop. It does not keep the event loop alive.
type ResponseCallback = ThreadsafeFunction<
    (u32, NativeResponse),
    (),
    FnArgs<(u32, AsyncResponse)>,
    napi::Status,
    false,
    true,
>;

/// Receives the responses for one JavaScript thread. Dropping it stops all requests, because a worker thread can be terminated.
#[napi]
pub struct Port {
    // The JavaScript callback that receives the responses.
    answers: Arc<ResponseCallback>,
    /// The requests without a response, by their id.
    calls: Arc<Mutex<HashMap<u32, Call>>>,
}

#[napi]
impl Port {
    /// `answered` is called with the id of each request and its response.
    #[napi(constructor)]
    pub fn new(answered: Function<'_, FnArgs<(u32, AsyncResponse)>, ()>) -> napi::Result<Port> {
        let calls = Arc::<Mutex<HashMap<u32, Call>>>::default();
        let pending_calls = calls.clone();
        let callback = answered
            .build_threadsafe_function::<(u32, NativeResponse)>()
            .weak::<true>()
            .build_callback(move |context| {
                let (id, response) = context.value;
                pending_calls.lock().remove(&id);
                Ok((id, to_async_response(&context.env, response)?).into())
            })?;
        Ok(Port { answers: Arc::new(callback), calls })
    }

    /// Asks a request to end early. A request that waits for a lock or for news ends, and so do long verifications, imports
    /// and exports. Others run to their end.
    #[napi]
    pub fn stop(&self, id: u32) {
        let call = self.calls.lock().get(&id).cloned();
        call.iter().for_each(Call::cancel);
    }
}

impl Port {
    /// Returns the function that sends the response to the request `id`, from any thread.
    pub fn responder(
        &self,
        id: u32,
    ) -> impl FnOnce(blockdb::Result<NativeResponse>) + Send + use<> {
        let callback = self.answers.clone();
        move |response| {
            let response = response.unwrap_or_else(NativeResponse::from);
            // The JavaScript thread may have ended. Nothing waits for the response in this case.
            callback.call((id, response), ThreadsafeFunctionCallMode::NonBlocking);
        }
    }

    /// Keeps the call of the request `id` until its response is delivered. That happens in a later turn of the event loop.
    pub fn register_call(&self, id: u32, call: Call) {
        self.calls.lock().insert(id, call);
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        let calls = std::mem::take(&mut *self.calls.lock());
        calls.values().for_each(Call::cancel);
    }
}

fn to_async_response(env: &Env, response: NativeResponse) -> napi::Result<AsyncResponse> {
    Ok(match response {
        NativeResponse::Bytes(bytes) if bytes.len() <= COPIED_BYTES_MAX => {
            Either3::A(BufferSlice::copy_from(env, bytes)?)
        }
        NativeResponse::Bytes(bytes) => Either3::B(bytes.into()),
        NativeResponse::Resource(resource) => Either3::C(Handle(Arc::new(resource))),
    })
}
