//! The habits that both programs share: commands in groups, and the other words that people try for a command.

use clap::Command;

/// The heading of the options that every command takes.
pub(super) const GLOBAL: &str = "Global options";
/// The words of one row are synonyms: a command that is named by one of them is also found by the others.
const SYNONYMS: [&[&str]; 2] = [&["delete", "remove", "drop", "rm"], &["list", "ls"]];

/// A subject such as `documents`, and the names of its commands.
pub type Group = (&'static str, &'static [&'static str]);

/// Lists the commands of a program under their subjects, which clap cannot do, and adds the synonyms.
///
/// # Panics
/// If the groups do not name each command once.
#[must_use]
pub fn arranged(program: Command, groups: &[Group]) -> Command {
    let names = || groups.iter().flat_map(|(_, names)| names.iter());
    assert_eq!(names().count(), program.get_subcommands().count(), "each command is in one group");
    let width = names().map(|name| name.len()).max().unwrap_or(0);
    let line = |name: &&str| {
        let command = program.find_subcommand(name).expect("a group names only commands");
        format!("  {name:width$}  {}\n", command.get_about().unwrap_or_default())
    };
    let section =
        |(subject, names): &Group| format!("Commands for {subject}:\n{}", String::from_iter(names.iter().map(line)));
    let commands = Vec::from_iter(groups.iter().map(section)).join("\n");
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{commands}\n{GLOBAL}:\n{{options}}{{after-help}}"
    );
    with_synonyms(program).help_template(template)
}

fn with_synonyms(parent: Command) -> Command {
    let words = parent.get_subcommands().flat_map(|command| command.get_all_aliases().chain([command.get_name()]));
    let taken = Vec::from_iter(words.map(str::to_owned));
    parent.mut_subcommands(|command| {
        let row = SYNONYMS.into_iter().find(|row| row.contains(&command.get_name())).unwrap_or_default();
        with_synonyms(command).aliases(row.iter().filter(|word| !taken.iter().any(|taken| taken == *word)))
    })
}

/// For the tests of both programs: gives each option and argument that takes a duration, a time or a pointer each spelling of it. Returns
/// their number.
///
/// # Panics
/// If one refuses a spelling.
#[must_use]
pub fn check_spellings(command: &Command) -> usize {
    let mut count = command.get_subcommands().map(check_spellings).sum();
    for option in command.get_arguments() {
        let spellings: &[&str] = match option.get_value_names().and_then(<[_]>::first).map(|name| name.as_str()) {
            Some("SECONDS") => &["3600", "3600s", "60m", "1h", "1 hour", "PT1H"],
            Some("DAYS") => &["14", "14d", "336h", "2w", "2 weeks", "P14D"],
            Some("DURATION") => &["90s", "24h", "30d", "1h 30m", "2 weeks", "1month", "1y", "P30D"],
            Some("MOMENT") => {
                &["2026-03-28T14:03:00Z", "2026-03-28T14:03:00+02:00", "2026-03-28 14:03", "14:03", "2h ago"]
            }
            Some("POINTER") => &["/a/b", "a.b", "a"],
            _ => continue,
        };
        let alone = Command::new("alone").arg(clap::Arg::new("value").value_parser(option.get_value_parser().clone()));
        for spelling in spellings {
            let read = alone.clone().try_get_matches_from(["alone", spelling]);
            assert!(read.is_ok(), "{} {option} refuses {spelling}", command.get_name());
        }
        count += 1;
    }
    count
}
