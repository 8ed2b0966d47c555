//! The chain of an error's causes.

use std::error::Error;

/// The error itself, then each of its causes.
pub fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&cause| cause.source())
}

/// The text of an error, followed by each cause that the text does not have yet.
#[must_use]
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let add = |text: String, cause: String| if text.contains(&cause) { text } else { format!("{text}: {cause}") };
    causes(error).skip(1).map(ToString::to_string).fold(error.to_string(), add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Failed(&'static str, #[source] Option<Box<Failed>>);

    #[test]
    fn each_cause_is_named_once() {
        let write = Failed("cannot write: disk full", Some(Box::new(Failed("disk full", None))));
        assert_eq!(with_causes(&Failed("no backup", Some(Box::new(write)))), "no backup: cannot write: disk full");
    }
}
