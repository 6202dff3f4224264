//! Measures how much the making of columns slows down writes. `queries.py` measures the queries.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --bin questions writes
//! ```

mod events;
mod writes;

use anyhow::{Context, Result, bail};

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<()> {
    let folder = tempfile::tempdir_in(std::env::current_exe()?.parent().context("a folder")?)?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] | ["writes"] => writes::compare(),
        ["writer", load, columns] => writes::run_writer(folder.path(), load, columns),
        other => bail!("unexpected arguments {other:?}; pass `writes`"),
    }
}
