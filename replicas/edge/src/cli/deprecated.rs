//! How programs for release 0.1.0 run the command line: `run(&Cli::parse())`.

#![expect(deprecated, reason = "these items use each other")]

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser};

use super::{Arguments, Command, command_line, execute};

/// The arguments of `skerry-edge`, without `serve --config` and `serve --check`.
#[deprecated(note = "use `cli::main`")]
#[derive(Debug)]
pub struct Cli(Arguments);

impl Parser for Cli {}

impl CommandFactory for Cli {
    fn command() -> clap::Command {
        command_line()
    }

    fn command_for_update() -> clap::Command {
        command_line()
    }
}

impl FromArgMatches for Cli {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let arguments = Arguments::from_arg_matches(matches)?;
        if matches!(&arguments.command, Command::Serve(serve) if serve.check || serve.config.is_some()) {
            let message = "--config and --check need a program that calls skerry_edge::cli::main";
            return Err(clap::Error::raw(ErrorKind::UnknownArgument, message));
        }
        Ok(Self(arguments))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Runs the command that the arguments name.
#[deprecated(note = "use `cli::main`")]
pub fn run(cli: &Cli) -> ExitCode {
    execute(&cli.0, None)
}
