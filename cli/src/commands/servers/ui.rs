//! `ui`: opens the console in a browser. For a folder, this process serves it.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use blockdb::{Code, Db, Error, Result};
use blockdb_console::pages::BASE_PATH;
use clap::Args;
use tempfile::TempPath;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, OutputFormat, print_note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db ./data ui
  blockdb --db https://db.example.com ui

For a folder, the console runs until Ctrl-C. It changes nothing, and shows the new records of a
program that writes meanwhile. Only this machine can connect. The printed address works once, and
the next one is printed when it was used. A server offers its own console at /console.")]
pub struct UiCommand {
    /// Only print the address, and start no browser
    #[arg(long)]
    no_open: bool,
}

impl UiCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let Some(urls) = cli.url() else {
            cli.folder()?;
            return Ok(serve_console(cli.open_read_only_or_connect()?, !self.no_open, output)?);
        };
        // Each node of a cluster has the console.
        let (urls, _) = blockdb::api::remote::identity::split_database_id(urls)?;
        let url = urls.split(',').next().unwrap_or(urls).trim().trim_end_matches('/');
        if !url.starts_with("http://") && !url.starts_with("https://") {
            let detail =
                format!("{url} is not the address of a server; begin it with http:// or https://");
            return Err(Error::invalid(detail).into());
        }
        let address = format!("{url}{BASE_PATH}");
        output.write_line(&address)?;
        if !self.no_open {
            open_in_browser(address.as_ref(), output.format());
        }
        Ok(())
    }
}

/// `demo --ui`: fills a new database, and serves its console. The database is kept only if the command line names its
/// folder, because `BLOCKDB_DB` names the user's own database.
pub fn serve_demo(cli: &Cli, should_open_browser: bool, output: &mut Output) -> CommandResult {
    let to_error = |error| Error::storage("make a temporary folder", Path::new("demo"), error);
    let temp_dir = tempfile::Builder::new().prefix("blockdb-demo-").tempdir().map_err(to_error)?;
    let dir = match cli.has_db_argument {
        true => cli.folder()?.to_owned(),
        false => temp_dir.path().join("data"),
    };
    if cli.has_db_argument && cli.has_database() {
        let dir_name = dir.display();
        let program = &cli.program;
        let detail = format!(
            "{dir_name} already has a database; name a new folder, leave --db out, or look at this one with `{program} ui`"
        );
        return Err(Error::new(Code::PreconditionFailed, detail).into());
    }
    let count = blockdb_console::demo::create(&dir)?;
    print_note(
        output.format(),
        &format!(
            "{count} made-up records describe a month in a small company. On one night, money went to a wrong account. \
             Can you find out how?"
        ),
    );
    let db = blockdb_command::open::options().create(false).read_only(true).open(&dir)?;
    // The first line is the key for checkpoints.
    let keys = db.verifier_key()?;
    let key = keys.lines().next().unwrap_or_default();
    print_note(output.format(), &format!("saved evidence asks for this verifier key: {key}"));
    Ok(serve_console(db, should_open_browser, output)?)
}

/// Serves the console for `db` until Ctrl-C.
fn serve_console(db: Db, should_open_browser: bool, output: &mut Output) -> Result<()> {
    let format = output.format();
    let mut redirect_page = None;
    let on_ready = |address: &str| {
        let write_result = output.write_line(address).and_then(|()| output.flush());
        write_result
            .map_err(|error| Error::storage("write", Path::new("standard output"), error))?;
        print_note(format, "the console is at this address until Ctrl-C");
        if should_open_browser && has_browser() {
            open_in_browser(redirect_page.insert(write_redirect_page(address)?), format);
        }
        Ok(())
    };
    let on_next_address =
        move |address: &str| print_note(format, &format!("for another tab, open {address}"));
    blockdb_server_add_ons::serve_read_only_console(db, on_ready, on_next_address)
}

/// Writes a private file that leads a browser to `address`. The address contains a single-use secret, so it
/// must not be an argument of a process, which other users can read.
fn write_redirect_page(address: &str) -> Result<TempPath> {
    let write = || {
        let mut file = tempfile::Builder::new().prefix("blockdb-ui-").suffix(".html").tempfile()?;
        write!(
            file,
            "<!doctype html><title>BlockDB</title><meta http-equiv=\"refresh\" content=\"0;url={address}\">\
             <a href=\"{address}\">Open the console</a>"
        )?;
        Ok(file.into_temp_path())
    };
    write().map_err(|error| Error::storage("write a file in", &std::env::temp_dir(), error))
}

/// Without a desktop, `xdg-open` would start a text browser in this terminal.
fn has_browser() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    cfg!(any(windows, target_os = "macos")) || is_set("DISPLAY") || is_set("WAYLAND_DISPLAY")
}

/// Lets the user's browser open a file or an address, if there is a browser.
fn open_in_browser(target: &Path, format: OutputFormat) {
    if !has_browser() {
        return;
    }
    let program = match () {
        () if cfg!(windows) => "explorer",
        () if cfg!(target_os = "macos") => "open",
        () => "xdg-open",
    };
    let mut command = Command::new(program);
    command.arg(target).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // Ctrl-C must not end the browser.
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    // The program can run as long as the browser, so it is not awaited.
    if let Err(error) = command.spawn() {
        print_note(
            format,
            &format!("cannot start {program}: {error}; open the address in a browser"),
        );
    }
}
