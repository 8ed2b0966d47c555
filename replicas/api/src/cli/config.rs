//! The configuration file of `serve`. It can have every option under its long name. Options on the command line override
//! environment variables, these override the file, and the file overrides the defaults.

mod mistakes;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use toml::de::{DeTable, DeValue};

use super::Table;
use super::output::safe_error;
use super::secrets::hide_token_value;

/// The command whose options can be in a file, and the option that names the file.
const SERVE: &str = "serve";
const CONFIG: &str = "config";
/// Options that can only be on the command line.
const NOT_IN_FILES: [&str; 4] = [CONFIG, "check", "help", "version"];

/// What is wrong with a configuration file.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    /// `from` is a line of the file, or an environment variable.
    #[error("{from}: {reason}")]
    Value { from: String, reason: String },
    /// An option needs or excludes another one.
    #[error("{0}")]
    Combination(String),
}

/// A parsed command line.
#[derive(Debug)]
pub struct Parsed {
    /// The values of all options, also of those in the file.
    pub matches: ArgMatches,
    command: Command,
    layers: Layers,
}

/// The options of `serve` that are not on the command line.
#[derive(Debug, Default)]
struct Layers {
    /// As arguments.
    arguments: Vec<OsString>,
    /// Where each option comes from, by its long name.
    from: BTreeMap<String, String>,
}

/// Parses the command line of this process. Ends the process if it is not valid, or if it asks for help. Every option of
/// `serve` can also come from an environment variable: with the prefix `SKERRY_`, `--node-id` from `SKERRY_NODE_ID`. Several
/// values of an option are separated by spaces there.
#[must_use]
pub fn parse(command: Command, prefix: &str) -> Parsed {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    // An incomplete command line is enough to find the file, which may complete it.
    let partial = command.clone().ignore_errors(true).get_matches_from(&arguments);
    let layers = match partial.subcommand_matches(SERVE) {
        Some(given) => layers(&command, given, prefix, &|variable| std::env::var(variable).ok()),
        None => Ok(Layers::default()),
    };
    let layers = layers.unwrap_or_else(|error| fail(&error));
    let all = arguments.into_iter().chain(layers.arguments.iter().cloned());
    match command.clone().try_get_matches_from(all) {
        Ok(matches) => {
            let parsed = Parsed { matches, command, layers };
            parsed.check_paths().unwrap_or_else(|error| fail(&error));
            parsed
        }
        Err(error) => match layers.source_of(&error) {
            Some(from) => {
                let text = error.render().to_string();
                let reason = text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned();
                fail(&Error::Value { from: from.clone(), reason })
            }
            // Options in a file or in variables may be the cause, so the usage of the command line would not help.
            None if error.use_stderr() && !layers.from.is_empty() => {
                let text = error.render().to_string();
                let reason = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
                fail(&Error::Combination(reason.to_owned()))
            }
            None => fail_with_usage(error),
        },
    }
}

/// Ends the process without a usage message: the command line is not what is wrong.
fn fail(error: &Error) -> ! {
    super::remark(&safe_error(&format!("error: {error}")));
    std::process::exit(1)
}

/// Also prints the help, which clap passes as an error.
fn fail_with_usage(mut error: clap::Error) -> ! {
    hide_token_value(&mut error);
    let text = error.render().to_string();
    let safe = safe_error(&text);
    if safe == text {
        error.exit()
    }
    super::remark(safe.trim_end());
    std::process::exit(error.exit_code())
}

/// Collects the options in environment variables and in the file, without those on the command line.
fn layers(
    command: &Command,
    given: &ArgMatches,
    prefix: &str,
    value_of: &dyn Fn(&str) -> Option<String>,
) -> Result<Layers, Error> {
    let serve = command.find_subcommand(SERVE).into_iter().flat_map(Command::get_arguments);
    let options = serve.filter(|option| !option.is_global_set());
    let options = options.filter_map(|option| Some((option.get_long()?, option)));
    let options: BTreeMap<&str, &Arg> = options.filter(|(long, _)| !NOT_IN_FILES.contains(long)).collect();
    let is_given = |option: &Arg| {
        let source = given.value_source(option.get_id().as_str());
        matches!(source, Some(ValueSource::CommandLine | ValueSource::EnvVariable))
    };
    let mut layers = Layers::default();
    for (long, option) in &options {
        let variable = format!("{prefix}{}", long.replace('-', "_").to_uppercase());
        if let Some(text) = value_of(&variable).filter(|_| !is_given(option) && option.get_env().is_none()) {
            let values = match option.get_action() {
                ArgAction::Append => text.split_whitespace().map(str::to_owned).collect(),
                _ => vec![text],
            };
            // An empty variable must not hide the list in the file.
            if !values.is_empty() {
                layers.add(long, option, &values, variable)?;
            }
        }
    }
    let Some(path) = given.try_get_one::<PathBuf>(CONFIG).ok().flatten() else { return Ok(layers) };
    let text = std::fs::read(path).and_then(|bytes| skerry_files::unicode_text(&bytes));
    let text = text.map(|text| text.replace("\r\n", "\n").replace('\r', "\n"));
    let text = text.map_err(|source| Error::Read { path: path.clone(), source })?;
    let lines_before = |offset: usize| text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let line = |offset: usize| format!("{}, line {}", path.display(), lines_before(offset) + 1);
    let table = DeTable::parse(&text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        let advice = text.lines().nth(lines_before(offset)).and_then(mistakes::of_syntax);
        let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
        Error::Value { from: line(offset), reason: format!("{}{advice}", error.message()) }
    })?;
    for (name, value) in table.get_ref() {
        let (from, name) = (line(name.span().start), name.get_ref().as_ref());
        let Some(option) = options.get(name) else {
            let known: Vec<_> = options.keys().copied().collect();
            let reason = mistakes::of_name(name, value.get_ref(), command.find_subcommand(SERVE), &known, prefix);
            return Err(Error::Value { from, reason });
        };
        let Some(values) = texts(value.get_ref()) else {
            let reason = format!("{name} must be a text, a number, true, false, or a list of texts");
            return Err(Error::Value { from, reason });
        };
        if !is_given(option) && !layers.from.contains_key(name) {
            layers.add(name, option, &values, from)?;
        }
    }
    Ok(layers)
}

impl Layers {
    fn add(&mut self, long: &str, option: &Arg, values: &[String], from: String) -> Result<(), Error> {
        if let Some(reason) = mistakes::of_values(long, option, values) {
            return Err(Error::Value { from, reason });
        }
        match (option.get_action(), values) {
            (ArgAction::SetTrue, [value]) if matches!(&**value, "true" | "1") => {
                self.arguments.push(format!("--{long}").into());
            }
            (ArgAction::SetTrue, [value]) if matches!(&**value, "false" | "0" | "") => {}
            (ArgAction::SetTrue, _) => {
                return Err(Error::Value { from, reason: format!("{long} must be true or false") });
            }
            _ => self.arguments.extend(values.iter().map(|value| OsString::from(format!("--{long}={value}")))),
        }
        self.from.insert(long.to_owned(), from);
        Ok(())
    }

    /// Where the option comes from that an error is about.
    fn source_of(&self, error: &clap::Error) -> Option<&String> {
        let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg) else { return None };
        self.from.get(option.strip_prefix("--")?.split([' ', '=']).next()?)
    }
}

/// The value as it would be on the command line: several texts for a list. `None` if an option cannot have such a value.
fn texts(value: &DeValue<'_>) -> Option<Vec<String>> {
    Some(match value {
        DeValue::String(text) => vec![text.to_string()],
        DeValue::Integer(number) => vec![number.to_string()],
        DeValue::Float(number) => vec![number.to_string()],
        DeValue::Boolean(is_on) => vec![is_on.to_string()],
        DeValue::Array(values) => {
            let each: Option<Vec<_>> = values.iter().map(|value| texts(value.get_ref())).collect();
            each?.into_iter().flatten().collect()
        }
        DeValue::Datetime(_) | DeValue::Table(_) => return None,
    })
}

impl Parsed {
    /// Checks the paths in the options of a command. A shell does not expand `--data=~/shop` either.
    fn check_paths(&self) -> Result<(), Error> {
        let Some((name, given)) = self.matches.subcommand() else { return Ok(()) };
        for option in self.command.find_subcommand(name).into_iter().flat_map(Command::get_arguments) {
            if let (Some(long), Ok(Some(path))) =
                (option.get_long(), given.try_get_one::<PathBuf>(option.get_id().as_str()))
                && let Some(reason) = mistakes::of_path(path)
            {
                let from = self.layers.from.get(long).cloned().unwrap_or_else(|| format!("--{long}"));
                return Err(Error::Value { from, reason });
            }
        }
        Ok(())
    }

    /// The options of `serve`, each with its value and where it came from.
    #[must_use]
    pub fn settings(&self) -> String {
        let mut table = Table::new(&["OPTION", "VALUE", "FROM"]);
        let Some(serve) = self.matches.subcommand_matches(SERVE) else { return table.to_string() };
        let options = self.command.find_subcommand(SERVE).into_iter().flat_map(Command::get_arguments);
        for option in options.filter(|option| !option.is_hide_set() && !option.is_global_set()) {
            let (id, long) = (option.get_id().as_str(), option.get_long().unwrap_or_default());
            if NOT_IN_FILES.contains(&long) {
                continue;
            }
            let values = serve.try_get_raw(id).ok().flatten();
            let values = values.map(|values| values.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" "));
            let from = match (serve.value_source(id), self.layers.from.get(long), option.get_env()) {
                (_, Some(from), _) => from.clone(),
                (Some(ValueSource::CommandLine), ..) => "command line".to_owned(),
                (Some(ValueSource::EnvVariable), _, Some(variable)) => variable.to_string_lossy().into_owned(),
                _ => "default".to_owned(),
            };
            table.row([&long, &values.unwrap_or_default(), &from]);
        }
        table.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command() -> Command {
        let options = [
            Arg::new("config").long("config").value_parser(clap::value_parser!(PathBuf)),
            Arg::new("node_id").long("node-id").value_parser(clap::value_parser!(u64)),
            Arg::new("members").long("member").action(ArgAction::Append),
            Arg::new("bootstrap").long("bootstrap").action(ArgAction::SetTrue),
        ];
        Command::new("skerry").subcommand(Command::new(SERVE).args(options))
    }

    fn layered(text: &str, line: &str, variables: &[(&str, &str)]) -> Result<String, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("skerry.toml");
        std::fs::write(&path, text).unwrap();
        let line = line.split(' ').map(str::to_owned).chain(["--config".to_owned(), path.display().to_string()]);
        let given = command().get_matches_from(line);
        let value_of =
            |variable: &str| variables.iter().find(|(name, _)| *name == variable).map(|(_, text)| (*text).to_owned());
        let layers = layers(&command(), given.subcommand_matches(SERVE).unwrap(), "SKERRY_", &value_of);
        let layers = layers.map_err(|error| error.to_string().replace(&path.display().to_string(), "skerry.toml"))?;
        Ok(layers.arguments.join(OsStr::new(" ")).into_string().unwrap())
    }

    #[track_caller]
    fn check(text: &str, line: &str, variables: &[(&str, &str)], expected: Result<&str, &str>) {
        assert_eq!(layered(text, line, variables).as_deref().map_err(|error| &**error), expected);
    }

    #[test]
    fn variables_and_a_file_fill_what_the_command_line_leaves_open() {
        let text = "node-id = 3\nbootstrap = true\nmember = [\"1=a:1\", \"2=b:1\"]\n";
        check(text, "skerry serve", &[], Ok("--bootstrap --member=1=a:1 --member=2=b:1 --node-id=3"));
        check(text, "skerry serve --node-id 1 --member 4=c:1", &[], Ok("--bootstrap"));
        let variables = [("SKERRY_BOOTSTRAP", "false"), ("SKERRY_MEMBER", "1=a:1,a:2 2=b:1")];
        check(text, "skerry serve", &variables, Ok("--member=1=a:1,a:2 --member=2=b:1 --node-id=3"));
    }

    #[test]
    fn errors_name_the_source() {
        check(
            "\nnode-ids = 3",
            "skerry serve",
            &[],
            Err("skerry.toml, line 2: there is no option \"node-ids\": did you mean node-id?"),
        );
        check("bootstrap = 7", "skerry serve", &[], Err("skerry.toml, line 1: bootstrap must be true or false"));
        check(
            "",
            "skerry serve",
            &[("SKERRY_BOOTSTRAP", "yes")],
            Err("SKERRY_BOOTSTRAP: bootstrap must be true or false"),
        );
        let list = "node-id must be a text, a number, true, false, or a list of texts";
        check("[node-id]\na = 1", "skerry serve", &[], Err(&format!("skerry.toml, line 1: {list}")));
        let twice = layered("node-id = 1\nnode-id = 2", "skerry serve", &[]).unwrap_err();
        assert!(twice.starts_with("skerry.toml, line 2: duplicate key"), "{twice}");
    }
}
