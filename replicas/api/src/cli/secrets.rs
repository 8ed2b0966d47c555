//! Keeps tokens and passwords out of errors. People paste a token into the wrong argument, and errors end up in logs and tickets.

use clap::error::{ContextKind, ContextValue};

const HIDDEN: &str = "…";
/// A shorter text after `skerry_` is rather the name of a metric or of a file.
const SECRET_CHARS_MIN: usize = 30;

/// Hides the tokens of Skerry, those of identity providers, and the passwords in URLs.
pub(super) fn without_secrets(text: &str) -> String {
    let is_in_token = |character: char| character.is_ascii_alphanumeric() || "_-.".contains(character);
    let words = text.split_inclusive(|character| !is_in_token(character)).map(|piece| {
        let word = piece.trim_end_matches(|character| !is_in_token(character));
        without_token(word) + &piece[word.len()..]
    });
    without_passwords(&String::from_iter(words))
}

/// The value of an option for a token is hidden whatever it looks like.
pub(super) fn hide_token_value(error: &mut clap::Error) {
    let is_token = |option: &String| option.starts_with("--token ") || option.starts_with("--peer-token ");
    let has_value =
        matches!(error.get(ContextKind::InvalidValue), Some(ContextValue::String(value)) if !value.is_empty());
    if has_value && matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::String(option)) if is_token(option))
    {
        error.insert(ContextKind::InvalidValue, ContextValue::String(HIDDEN.to_owned()));
    }
}

fn without_token(word: &str) -> String {
    let is_secret = |rest: &str| rest.split(['_', '-', '.']).any(|part| part.len() >= SECRET_CHARS_MIN);
    match word.split_once("skerry_") {
        Some((before, rest)) if is_secret(rest) => format!("{before}skerry_{HIDDEN}"),
        // A JWT begins with `{"` in Base64.
        _ if word.starts_with("eyJ") && word.contains('.') && word.len() >= SECRET_CHARS_MIN => format!("eyJ{HIDDEN}"),
        _ => word.to_owned(),
    }
}

fn without_passwords(text: &str) -> String {
    let after_scheme = |rest: &str| {
        let authority = rest.split(|character: char| character == '/' || character.is_whitespace()).next()?;
        let (user_info, _) = authority.rsplit_once('@')?;
        Some(format!("{}:{HIDDEN}{}", user_info.split_once(':')?.0, &rest[user_info.len()..]))
    };
    let mut parts = text.split("://");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, rest| all + "://" + after_scheme(rest).as_deref().unwrap_or(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_are_hidden() {
        let secret = "4Ab9".repeat(10);
        for (text, expected) in [
            (format!("cannot read skerry_{secret}: no such file"), "cannot read skerry_…: no such file"),
            (format!("found 'skerry_enrol_{secret}'"), "found 'skerry_…'"),
            (format!("key \"eyJhbGci.{secret}.c2-_ln\" is missing"), "key \"eyJ…\" is missing"),
            ("s3://ann:p@ss@host/a@b and http://host:80/c@d".to_owned(), "s3://ann:…@host/a@b and http://host:80/c@d"),
            (
                "skerry_sync_refused_changes_by_collection_total é".to_owned(),
                "skerry_sync_refused_changes_by_collection_total é",
            ),
        ] {
            assert_eq!(without_secrets(&text), expected);
        }
    }
}
