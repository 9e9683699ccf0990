//! `shoal completions` and `shoal man`.

mod names;

use super::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use clap_complete::Shell;
use names::NameKind;
use std::path::PathBuf;

/// Flags of `shoal completions`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The bash, zsh and fish scripts query the agent for service, node and instance names.\n\n\
    Example:\n  shoal completions bash > ~/.local/share/bash-completion/completions/shoal"
)]
pub(crate) struct Completions {
    /// Shell to generate the script for
    #[arg(value_enum, required_unless_present = "list")]
    shell: Option<Shell>,

    /// Print names known to the agent; used by the completion scripts
    #[arg(long, value_enum, value_name = "KIND", conflicts_with = "shell")]
    list: Option<NameKind>,
}

pub(super) async fn completions(
    args: &Completions,
    mut program: clap::Command,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    if let Some(kind) = args.list {
        for name in names::known(kind).await {
            output.line(name)?;
        }
    }
    if let Some(shell) = args.shell {
        // Write to memory first, because the generator panics if its writer fails, as with a closed pipe.
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut program, "shoal", &mut script);
        output.raw(names::extend(shell, &String::from_utf8_lossy(&script)).as_bytes())?;
    }
    Ok(Exit::Done)
}

/// Flags of `shoal man`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  shoal man > shoal.1 && man ./shoal.1")]
pub(crate) struct Man {
    /// Print the page for this command
    #[arg(conflicts_with = "dir")]
    command: Option<String>,

    /// Write all pages into this directory
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub(super) fn man(args: &Man, program: clap::Command, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    if let Some(dir) = &args.dir {
        clap_mangen::generate_to(program, dir)
            .map_err(|e| CliFailure::no(format!("cannot write manual pages into {}: {e}", dir.display())))?;
        return Ok(Exit::Done);
    }
    let mut program = program;
    program.build();
    let page = match &args.command {
        None => program,
        Some(name) => {
            let found = program.find_subcommand(name).cloned();
            found.ok_or_else(|| {
                CliFailure::usage(format!("no command {name:?}: expected one of `shoal help`"))
            })?
        }
    };
    let mut text = Vec::new();
    clap_mangen::Man::new(page).render(&mut text)?;
    output.raw(&text)?;
    Ok(Exit::Done)
}
