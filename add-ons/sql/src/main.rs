//! The program `blockdb-sql`: read-only SQL for BlockDB, as a command and as a port with the PostgreSQL protocol.
//!
//! ```text
//!   command (output) ─┐
//!                     ├─▶ query: parse, plan, run with limits ─▶ tables: columns, find, batches ─▶ blockdb::Db
//!   port (pgwire) ────┘            (Apache DataFusion)
//! ```
//!
//! It only uses the public API of `blockdb`. So a server checks rights and writes its audit log as for any other client.

mod args;
mod failure;
mod limits;
mod output;
mod port;
mod query;
mod source;
mod tables;
mod values;

use std::io::Write;
use std::process::ExitCode;

use clap::Parser;
use tokio::runtime::{Builder, Runtime};

use args::{Args, Format};
use failure::{SqlError, SqlResult, sqlstate};
use limits::STACK_BYTES;
use query::QueryEngine;

fn main() -> ExitCode {
    let args = Args::parse();
    let format = args.output;
    // The first thread has a small stack, and syntax trees are dropped recursively.
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || run(&args));
    let outcome = thread.map_err(SqlError::from).and_then(|thread| {
        thread
            .join()
            .unwrap_or_else(|_| Err(SqlError::new(sqlstate::INTERNAL, "the program failed")))
    });
    let Err(failure) = outcome else { return ExitCode::SUCCESS };
    if failure.is_closed_pipe {
        return ExitCode::SUCCESS;
    }
    let code = failure.code.as_str();
    let line = match format {
        Format::Json => {
            serde_json::json!({"code": code, "detail": failure.message, "sqlstate": failure.sqlstate})
                .to_string()
        }
        Format::Table => format!("error: {code}: {}", output::escape_control_chars(&failure.message)),
    };
    // If standard error is closed, only the exit status reports the failure.
    let _ = writeln!(std::io::stderr(), "{line}");
    ExitCode::from(failure.code.exit_status())
}

fn run(args: &Args) -> SqlResult<()> {
    // Queries have their own threads, so that connections notice cancel requests while all of these compute.
    let (connection_runtime, query_runtime) = (build_runtime()?, build_runtime()?);
    let engine = QueryEngine::new(args.limits(), query_runtime.handle().clone())?;
    let outcome = match (&args.statement, args.listen) {
        (_, Some(address)) => port::PgServer::new(args, address, engine)
            .and_then(|server| connection_runtime.block_on(server.serve())),
        (Some(text), None) => source::DatabaseSource::new(args).and_then(|source| {
            // `None`: there is no token of a PostgreSQL client.
            let session = query::Session::new(engine, source.open(None)?);
            connection_runtime.block_on(output::run_and_print(args, session, text))
        }),
        (None, None) => unreachable!("the parser requires a statement or --listen"),
    };
    // A query that has exceeded its time may still wait for the server.
    connection_runtime.shutdown_background();
    query_runtime.shutdown_background();
    outcome
}

fn build_runtime() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().thread_stack_size(STACK_BYTES).enable_all().build()
}
