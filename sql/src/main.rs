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
use failure::{Failure, Outcome, state};
use limits::STACK_BYTES;
use query::Engine;

fn main() -> ExitCode {
    let args = Args::parse();
    let format = args.output;
    // The first thread has a small stack, and syntax trees are dropped recursively.
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || run(&args));
    let outcome = thread.map_err(Failure::from).and_then(|thread| {
        thread.join().unwrap_or_else(|_| Err(Failure::new(state::INTERNAL, "the program failed")))
    });
    let Err(failure) = outcome else { return ExitCode::SUCCESS };
    if failure.is_closed_pipe {
        return ExitCode::SUCCESS;
    }
    let code = failure.code.as_str();
    let line = match format {
        Format::Json => {
            serde_json::json!({"code": code, "detail": failure.message, "sqlstate": failure.state})
                .to_string()
        }
        Format::Table => format!("error: {code}: {}", output::printable(&failure.message)),
    };
    // If standard error is closed, only the exit status reports the failure.
    let _ = writeln!(std::io::stderr(), "{line}");
    ExitCode::from(failure.code.exit_status())
}

fn run(args: &Args) -> Outcome<()> {
    // Queries have their own threads, so that connections notice cancel requests while all of these compute.
    let (connections, queries) = (runtime()?, runtime()?);
    let engine = Engine::new(args.limits(), queries.handle().clone())?;
    let outcome = match (&args.statement, args.listen) {
        (_, Some(address)) => port::Port::new(args, address, engine)
            .and_then(|port| connections.block_on(port.serve())),
        (Some(text), None) => source::Source::new(args).and_then(|source| {
            let session = query::Session::new(engine, source.open(None)?);
            connections.block_on(output::print(args, session, text))
        }),
        (None, None) => unreachable!("the parser requires a statement or --listen"),
    };
    // A query that has exceeded its time may still wait for the server.
    connections.shutdown_background();
    queries.shutdown_background();
    outcome
}

fn runtime() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().thread_stack_size(STACK_BYTES).enable_all().build()
}
