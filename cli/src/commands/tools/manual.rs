//! `completions` and `man`: generated from the definition of the command line, so they always match it. They need no
//! database.

use blockdb::Error;
use clap::{Args, CommandFactory};
use clap_complete::Shell;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::help;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  mkdir -p ~/.local/share/bash-completion/completions
  blockdb completions bash > ~/.local/share/bash-completion/completions/blockdb")]
pub struct CompletionsCommand {
    /// Name of the shell
    #[arg(value_enum)]
    shell: Shell,
}

impl CompletionsCommand {
    pub fn run(&self, output: &mut Output) -> CommandResult {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Cli::command(), "blockdb", &mut script);
        Ok(output.write_raw(&script)?)
    }
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb man > blockdb.1
  blockdb man import | man -l -")]
pub struct ManCommand {
    /// Print the page of this command instead of the main page
    command: Option<String>,
}

impl ManCommand {
    pub fn run(&self, output: &mut Output) -> CommandResult {
        let command = match &self.command {
            None => help::for_manual(Cli::command()),
            Some(name) => {
                let mut root = Cli::command_with_help_layout();
                root.build();
                let subcommand = root.find_subcommand(name).cloned().ok_or_else(|| {
                    Error::invalid(format!("unknown command {name:?}; see blockdb help"))
                })?;
                subcommand.display_name(format!("blockdb-{name}"))
            }
        };
        let mut page = Vec::new();
        clap_mangen::Man::new(command).render(&mut page)?;
        Ok(output.write_raw(&page)?)
    }
}
