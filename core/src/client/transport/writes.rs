//! Calls that write. Their error says whether the write may be stored.
//!
//! A write is *in doubt* once an attempt was sent, and got no definite response. Only a *verdict* ends the doubt: an
//! error that the server finds after it has looked the request id up. Other errors, such as a refused connection or a
//! refused token, say nothing about the earlier attempts.

use std::future::Future;
use std::sync::Arc;

use tokio::time::Instant;
use tonic::{Response, Status};

use super::{ClientTransport, GrpcClient, RetryPolicy};
use crate::client::routes::CallDestination;
use crate::client::security::token::TokenHeader;
use crate::error::{Code, Error, Result};
use crate::host::suspension;

/// The codes of the verdicts on one kind of write.
#[derive(Clone, Copy, Debug)]
pub struct Verdicts(&'static [Code]);

impl Verdicts {
    /// For an insert, a put or a list. Their `conflict` can mean that another attempt has just been executed.
    pub const OF_REQUEST: Verdicts = Verdicts(&[
        Code::DuplicateKey,
        Code::PreconditionFailed,
        Code::SchemaViolation,
        Code::Deadlock,
        Code::LockTimeout,
    ]);
    /// For the commit of an open transaction.
    pub const OF_COMMIT: Verdicts = Verdicts(&[
        Code::DuplicateKey,
        Code::Conflict,
        Code::Deadlock,
        Code::LockTimeout,
        Code::TransactionExpired,
    ]);
}

/// What is known about the attempts of one write.
pub struct WriteAttempts {
    verdicts: Verdicts,
    is_in_doubt: bool,
    /// The token of the last attempt.
    token: Option<TokenHeader>,
}

impl WriteAttempts {
    /// Notes whether an attempt may have been executed.
    pub fn note_doubt(&mut self, is_in_doubt: bool) {
        self.is_in_doubt |= is_in_doubt;
    }

    /// Refuses to repeat a write in doubt with another token. Request ids belong to a user, so the server might not
    /// recognise the repetition.
    pub(super) fn begin_attempt(&mut self, token: &Option<TokenHeader>) -> Result<()> {
        if self.token != *token {
            if self.is_in_doubt {
                let detail = "the token was replaced while the write had no response";
                return Err(Error::new(Code::Unauthenticated, detail));
            }
            self.token.clone_from(token);
        }
        Ok(())
    }

    /// Sets the outcome of the write, which has failed with `error`.
    fn end_with(&self, error: Error) -> Error {
        match self.is_in_doubt && !self.verdicts.0.contains(&error.code()) {
            true => error.with_unknown_outcome(),
            false => error,
        }
    }
}

impl ClientTransport {
    /// Begins a write, before its first attempt.
    pub fn begin_write(&self, verdicts: Verdicts) -> WriteAttempts {
        WriteAttempts { verdicts, is_in_doubt: false, token: self.token_header() }
    }

    /// [`ClientTransport::call`] for a write.
    pub async fn call_write<T, F>(
        &self,
        deadline: Instant,
        retry: RetryPolicy,
        destination: &CallDestination,
        mut attempts: WriteAttempts,
        send: impl Fn(GrpcClient) -> F + Send + Sync,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let call = self.call_noting_doubt(deadline, retry, destination, Some(&mut attempts), send);
        call.await.map_err(|error| attempts.end_with(error))
    }

    /// [`ClientTransport::call_blocking`] for a write.
    pub fn call_write_blocking<T, F>(
        self: &Arc<Self>,
        deadline: Instant,
        retry: RetryPolicy,
        destination: CallDestination,
        send: impl Fn(GrpcClient) -> F + Send + Sync + 'static,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        self.run_write(|transport| async move {
            let attempts = transport.begin_write(Verdicts::OF_REQUEST);
            transport.call_write(deadline, retry, &destination, attempts, send).await
        })
    }

    /// [`ClientTransport::run_operation`] for a write. If it is cancelled, its outcome is unknown.
    pub fn run_write<T, F>(
        self: &Arc<Self>,
        write: impl FnOnce(Arc<ClientTransport>) -> F,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let ended_write = self.run_operation(|transport| {
            let write = write(transport);
            async move { Ok(write.await) }
        });
        ended_write.map_err(|error| {
            match suspension::run_suspendable(suspension::is_suspended) {
                true => error,
                false => error.with_unknown_outcome(),
            }
        })?
    }
}
