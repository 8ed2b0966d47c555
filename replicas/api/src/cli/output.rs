//! All output of the commands. Data goes to standard output, everything else to standard error.

use std::borrow::Cow;
use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use indicatif::ProgressBar;
use serde::Serialize;
use skerry_model::PluginDigest;
use skerry_model::problem::Problem;

use super::logs::write_note;
use super::secrets::without_secrets;
use crate::problem::ProblemBody;

/// The time after which a command that is still waiting shows a spinner.
const PATIENCE: Duration = Duration::from_secs(2);
/// How many digits of a plugin's digest people see.
const DIGITS_SHOWN: usize = 12;
pub(super) const SPINNER_TICK: Duration = Duration::from_millis(100);

/// Prints the results of a command as JSON or as text.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    json: bool,
    /// Whether tracing events take the place of standard output and standard error.
    is_traced: bool,
}

impl Output {
    /// Prints JSON if `json` is set, else text.
    #[must_use]
    pub fn new(json: bool) -> Self {
        Self { json, is_traced: false }
    }

    /// For a command that runs inside another program: its results and warnings become tracing events.
    #[doc(hidden)]
    #[must_use]
    pub fn traced() -> Self {
        Self { json: true, is_traced: true }
    }

    /// Whether the output is JSON.
    #[must_use]
    pub fn is_json(self) -> bool {
        self.json
    }

    /// Prints a value as one line of JSON, or as the text that `for_people` makes of it.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn show<T: Serialize>(self, value: &T, for_people: impl FnOnce(&T) -> String) -> io::Result<()> {
        self.line(&if self.json { serde_json::to_string(value).map_err(io::Error::other)? } else { for_people(value) })
    }

    /// Prints data without adding a line break.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn bytes(self, bytes: &[u8]) -> io::Result<()> {
        if self.is_traced {
            tracing::info!(output = %String::from_utf8_lossy(bytes).trim_end(), "a command prints");
            return Ok(());
        }
        let mut stdout = io::stdout().lock();
        stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => io::Error::new(error.kind(), ReaderGone),
            _ => error,
        })
    }

    /// Prints text. A terminal gets no control characters that could move its cursor.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn text(self, text: &str) -> io::Result<()> {
        if io::stdout().is_terminal() { self.bytes(for_terminal(text).as_bytes()) } else { self.bytes(text.as_bytes()) }
    }

    /// Like [`Self::text`], with a line break at the end.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn line(self, text: &str) -> io::Result<()> {
        self.text(&format!("{text}\n"))
    }

    /// Prints a remark on standard error, unless the output is JSON.
    pub fn note(self, text: &str) {
        if !self.json {
            write_note(&for_terminal(text));
        }
    }

    /// Prints a warning on standard error, also when the output is JSON. The command continues.
    pub fn warn(self, text: &str) {
        if self.is_traced { tracing::info!(warning = text, "a command warns") } else { write_note(&for_terminal(text)) }
    }

    /// Prints the result of a dry run, such as `revoke the token till`.
    #[doc(hidden)]
    pub fn would(self, effect: &str) -> io::Result<()> {
        self.show(&serde_json::json!({ "would": effect }), |_| format!("would {}", plain(effect)))
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Marks a broken pipe as that of standard output. A connection to a node can break in the same way.
#[derive(Debug, thiserror::Error)]
#[error("nobody reads the output any more")]
struct ReaderGone;

/// The error of a command as JSON.
#[derive(Serialize)]
struct Failure<'a> {
    error: &'a str,
    #[serde(flatten)]
    problem: Option<ProblemBody>,
}

/// Prints why a command failed and returns exit code 1. The error is one sentence, or one line of JSON with the problem
/// document of the node, if there is one. When the reader of the output has closed the pipe, the command has not failed
/// and the exit code is 0.
pub fn fail(error: &(dyn std::error::Error + 'static), problem: Option<&Problem>, json: bool) -> ExitCode {
    let closed = |error: &(dyn std::error::Error + 'static)| {
        error.downcast_ref::<io::Error>().and_then(io::Error::get_ref).is_some_and(|cause| cause.is::<ReaderGone>())
    };
    if std::iter::successors(Some(error), |error| error.source()).any(closed) {
        return ExitCode::SUCCESS;
    }
    let sentence = without_codes(&error.to_string());
    let for_programs = || {
        let failure = Failure { error: &sentence, problem: problem.map(ProblemBody::from) };
        serde_json::to_string(&failure).expect("its fields are texts and numbers")
    };
    write_note(&safe_error(&if json { for_programs() } else { format!("error: {sentence}") }));
    ExitCode::FAILURE
}

/// An error can repeat what the user has typed, and what a stranger has written.
pub(super) fn safe_error(text: &str) -> String {
    for_terminal(&without_secrets(text))
}

/// Quotes a text if a shell would not read it as one word.
#[must_use]
pub fn shell_word(text: impl fmt::Display) -> String {
    let text = text.to_string();
    shlex::try_quote(&text).map_or_else(|_| plain(&text), Cow::into_owned)
}

/// Removes the numbers that the operating system gives its errors, such as ` (os error 98)`.
fn without_codes(sentence: &str) -> String {
    let mut parts = sentence.split(" (os error ");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + part.split_once(')').map_or(part, |(_, rest)| rest))
}

/// Prints a remark on standard error, where a spinner may be turning.
pub fn remark(text: &str) {
    let clear_line = if io::stderr().is_terminal() { "\r\x1b[K" } else { "" };
    write_note(&format!("{clear_line}{}", for_terminal(text)));
}

/// Waits for `work`. After two seconds a spinner with the text `doing` appears on standard error.
pub async fn patiently<T>(doing: impl Into<Cow<'static, str>>, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    if let Ok(done) = tokio::time::timeout(PATIENCE, &mut work).await {
        return done;
    }
    let spinner = ProgressBar::new_spinner().with_message(doing);
    spinner.enable_steady_tick(SPINNER_TICK);
    let done = work.await;
    spinner.finish_and_clear();
    done
}

/// Escapes control characters in a text from outside, since they could move the cursor of a terminal.
#[must_use]
pub fn plain(text: &str) -> String {
    text.chars().flat_map(|c| if c.is_control() { c.escape_default().collect() } else { vec![c] }).collect()
}

/// Escapes control characters as JSON does, except line breaks and tabs. JSON itself leaves U+007F to U+009F as they are.
fn for_terminal(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() && !matches!(character, '\n' | '\t') {
            shown.extend(format!("\\u{:04x}", u32::from(character)).chars());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Milliseconds since 1970 as UTC in the form of RFC 3339.
#[must_use]
pub fn utc(millis: i64) -> String {
    // Times beyond year 9999 have no such form.
    jiff::Timestamp::from_millisecond(millis).map_or_else(|_| millis.to_string(), |time| format!("{time:.3}"))
}

/// The widest column that is aligned, in characters. A longer cell, such as a whole document, shifts only the rest of
/// its own row.
const ALIGNED_CHARS_MAX: usize = 200;

/// A table whose columns are as wide as their widest cell.
#[derive(Debug, Clone, Default)]
pub struct Table {
    rows: Vec<Vec<String>>,
    /// The column widths of the rows that are printed already.
    widths_min: Vec<usize>,
}

impl Table {
    /// A table with these headings.
    #[must_use]
    pub fn new(headings: &[&str]) -> Self {
        Self { rows: vec![headings.iter().map(|&heading| heading.to_owned()).collect()], widths_min: Vec::new() }
    }

    /// Adds a row whose length is not fixed.
    pub(super) fn push(&mut self, cells: impl Iterator<Item = String>) {
        self.rows.push(cells.map(|cell| plain(&cell)).collect());
    }

    /// Adds a row.
    pub fn row<const N: usize>(&mut self, cells: [&dyn fmt::Display; N]) {
        self.push(cells.iter().map(ToString::to_string));
    }

    /// Removes the rows, and returns their text. Later rows keep these columns where they fit.
    pub(super) fn drain(&mut self) -> String {
        let text = self.to_string();
        *self = Self { rows: Vec::new(), widths_min: self.widths() };
        text
    }

    fn widths(&self) -> Vec<usize> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            self.rows
                .iter()
                .filter_map(|row| row.get(column))
                .map(|cell| cell.chars().count().min(ALIGNED_CHARS_MAX))
                .chain(self.widths_min.get(column).copied())
                .max()
        };
        (0..columns).map(|column| width(column).unwrap_or(0)).collect()
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let widths = self.widths();
        for (at, row) in self.rows.iter().enumerate() {
            let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:<width$}"));
            let line = cells.collect::<Vec<_>>().join("  ");
            write!(f, "{}{}", if at == 0 { "" } else { "\n" }, line.trim_end())?;
        }
        Ok(())
    }
}

/// The first digits of a plugin's digest. Commands accept them instead of the whole digest.
#[must_use]
pub fn short(digest: &PluginDigest) -> String {
    format!("{digest:.DIGITS_SHOWN$}")
}

/// A policy as people read it: with the first digits of the plugin's digest.
pub(super) fn policy(text: &str) -> String {
    match text.split_once('@') {
        Some((plugin, digest)) => plain(&format!("{plugin}@{digest:.DIGITS_SHOWN$}")),
        None => plain(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_and_control_characters_are_shown() {
        let mut table = Table::new(&["KEY", "N"]);
        table.row([&"lantern", &2]);
        table.row([&"é\u{1b}[2J", &10]);
        assert_eq!(table.to_string(), "KEY         N\nlantern     2\né\\u{1b}[2J  10");
        table.drain();
        table.row([&"a", &3]);
        assert_eq!(table.to_string(), "a           3");
    }

    #[test]
    fn only_a_broken_pipe_of_the_output_is_no_failure() {
        let code = |error: io::Error| fail(&error, None, false);
        assert_eq!(code(io::Error::new(io::ErrorKind::BrokenPipe, ReaderGone)), ExitCode::SUCCESS);
        assert_eq!(code(io::ErrorKind::BrokenPipe.into()), ExitCode::FAILURE);
    }

    #[test]
    fn a_cell_of_any_length_is_shown_whole() {
        let mut table = Table::default();
        let long = "x".repeat(100_000);
        table.row([&long, &1]);
        table.row([&"short", &2]);
        let lines: Vec<_> = table.to_string().lines().map(str::len).collect();
        assert_eq!(lines, [100_003, ALIGNED_CHARS_MAX + 3]);
    }

    #[test]
    fn errors_have_no_system_codes() {
        let found = "cannot listen: Address in use (os error 98); is it running? (os error 7)";
        assert_eq!(without_codes(found), "cannot listen: Address in use; is it running?");
    }

    #[test]
    fn times_are_utc() {
        assert_eq!(utc(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(utc(-1), "1969-12-31T23:59:59.999Z");
        assert_eq!(utc(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(utc(1_709_251_199_999), "2024-02-29T23:59:59.999Z");
        assert_eq!(utc(1_762_000_000_123), "2025-11-01T12:26:40.123Z");
    }
}
