//! Explains the usual mistakes in configuration files and environment variables.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, Command};
use toml::de::DeValue;

use crate::sample::nearest;

/// Why a line is not TOML, if there is a better reason than that of the parser.
pub(super) fn of_syntax(line: &str) -> Option<&'static str> {
    let line = line.trim_ascii();
    Some(match line.split_once('=') {
        _ if line.starts_with("```") => "remove the code fence of Markdown",
        _ if line.starts_with(';') || line.starts_with("//") => "a comment begins with #",
        _ if line.contains(['\u{a0}', '\u{200b}', '\u{feff}']) => {
            "the line has a no-break or invisible space: type it again"
        }
        _ if line.contains(['“', '”', '„', '‘', '’']) => "a text needs straight quotes",
        _ if line.contains('\\') => "put a text with a backslash in single quotes",
        None if line.starts_with('{') || line.contains(": ") => {
            "the file must be TOML, with lines such as data = \"shop\""
        }
        _ => return None,
    })
}

/// Why a name is not among the `known` options of the command `serve`.
pub(super) fn of_name(
    name: &str,
    value: &DeValue<'_>,
    serve: Option<&Command>,
    known: &[&str],
    prefix: &str,
) -> String {
    let usual = name.trim_start_matches(prefix).trim_start_matches('-').to_lowercase().replace('_', "-");
    let is_option = serve.into_iter().flat_map(Command::get_arguments).any(|option| option.get_long() == Some(name));
    let advice = match nearest(&usual, known.iter().map(|long| (long, long))) {
        _ if value.is_table() => ": the file has no sections, all options are at its top level".to_owned(),
        _ if is_option => format!(" in a file: give --{name} on the command line"),
        Some(long) => format!(": did you mean {long}?"),
        _ => String::new(),
    };
    format!("there is no option {name:?}{advice}")
}

/// Why an option cannot have these values, if there is a better reason than that of its parser.
pub(super) fn of_values(long: &str, option: &Arg, values: &[String]) -> Option<String> {
    if values.len() > 1 && !matches!(option.get_action(), ArgAction::Append) {
        return Some(format!("{long} takes one value, not a list"));
    }
    let value = values.first().filter(|value| value.parse::<u64>().is_err())?;
    let takes_bytes = option.get_value_names()?.first()? == "BYTES";
    if !takes_bytes || option.get_value_parser().type_id() != std::any::TypeId::of::<u64>() {
        return None;
    }
    let advice =
        value.parse::<bytesize::ByteSize>().map(|size| format!(": write {}", size.as_u64())).unwrap_or_default();
    Some(format!("{long} must be a whole number of bytes, not {value:?}{advice}"))
}

/// Refuses `~` and variables in a path, which only a shell expands. A folder that really has such a name stays usable.
pub(super) fn of_path(path: &Path) -> Option<String> {
    let mut walked = PathBuf::new();
    for (at, part) in path.iter().enumerate() {
        walked.push(part);
        let part = part.to_string_lossy();
        let is_variable =
            part.starts_with('$') || part.contains("${") || (part.starts_with('%') && part.ends_with('%'));
        if (is_variable || (at == 0 && part.starts_with('~'))) && !walked.exists() {
            return Some(format!("{part} in {} is not expanded here: write the full path", path.display()));
        }
    }
    None
}
