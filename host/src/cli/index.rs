//! Adds `--words` to `index create`. The released enum of the command cannot get another field.

use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches, Subcommand};
use skerry_api::cli::Index;

#[derive(Debug, Clone)]
pub(super) struct IndexCommand(pub(super) Index);

impl Subcommand for IndexCommand {
    fn augment_subcommands(command: Command) -> Command {
        let words = Arg::new("words").long("words").value_name("FIELDS").value_delimiter(',').action(ArgAction::Append);
        let words = words.help("Index the words in these fields, for searches. They follow any --fields");
        Index::augment_subcommands(command).mut_subcommand("create", |create| {
            create.mut_arg("fields", |fields| fields.required(false).required_unless_present("words")).arg(words)
        })
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Index::has_subcommand(name)
    }
}

impl FromArgMatches for IndexCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut index = Index::from_arg_matches(matches)?;
        if let (Index::Create { fields, .. }, Some((_, create))) = (&mut index, matches.subcommand()) {
            fields.extend(
                create.get_many::<String>("words").into_iter().flatten().map(|path| format!("$words({})", path.trim())),
            );
        }
        Ok(Self(index))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}
