//! Logs of a process: tracing events on standard error, as text or as JSON.
//!
//! Once logging has begun, notes and the messages of panics pass through the same queue as the events. So they keep their
//! order. An event never waits for the reader of standard error; a note or a panic waits up to a second.

mod queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal as _, Write as _};
use std::panic::PanicHookInfo;
use std::sync::{Arc, OnceLock};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::debug_fn;

use self::queue::LogQueue;
use super::output::plain;

static QUEUE: OnceLock<Arc<LogQueue>> = OnceLock::new();

/// Starts logging. The environment variable named `variable` holds the filter, such as `info,skerry_host::node=debug`.
/// Without a valid filter there, `default` applies. If the process logs already, nothing changes.
pub fn begin(variable: &str, default: &str, json: bool) {
    begin_with(std::env::var(variable).ok().as_deref(), default, json);
}

/// Like [`begin`], with the filter that the user has chosen.
pub fn begin_with(chosen: Option<&str>, default: &str, json: bool) {
    let chosen = chosen.and_then(|chosen| EnvFilter::try_new(filter(chosen)).ok());
    let filter = chosen.unwrap_or_else(|| EnvFilter::new(filter(default)));
    let report = |lines: u64| tracing::warn!(lines, "log lines were dropped, because standard error was full");
    let queue = match LogQueue::start(io::stderr(), report) {
        Ok(queue) => QUEUE.get_or_init(|| queue),
        Err(error) => {
            return write_note(&format!("warning: there are no logs, because their thread did not start: {error}"));
        }
    };
    let logs = tracing_subscriber::fmt().with_env_filter(filter).with_writer(Arc::clone(queue));
    let logs = logs.with_ansi(io::stderr().is_terminal());
    let begun = if json { logs.json().try_init() } else { logs.fmt_fields(fields()).try_init() };
    if begun.is_ok() {
        std::panic::set_hook(Box::new(write_panic));
    }
}

/// Waits a moment for the last lines. Call this before the process ends.
#[doc(hidden)]
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.await_written();
    }
}

/// Writes a line to standard error. Ignores errors: when standard error is closed, nobody can read the text.
pub(super) fn write_note(text: &str) {
    match QUEUE.get() {
        Some(queue) => {
            queue.push(format!("{text}\n").as_bytes());
            queue.await_written();
        }
        None => writeln!(io::stderr().lock(), "{text}").unwrap_or_default(),
    }
}

fn write_panic(panic: &PanicHookInfo<'_>) {
    let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
    let calls = if backtrace.status() == BacktraceStatus::Captured { format!("\n{backtrace}") } else { String::new() };
    write_note(&format!("thread '{}' {panic}{calls}", thread.name().unwrap_or("<unnamed>")));
}

/// Adds what is left out unless `chosen` names it. At level `info` Automerge prints the whole history of a document each
/// time it loads one, which takes longer than the loading.
fn filter(chosen: &str) -> String {
    format!("automerge=warn,{chosen}")
}

/// Formats the fields of an event as text. Control characters are escaped, because a line break in a text from a client
/// could imitate another event.
fn fields() -> impl for<'writer> FormatFields<'writer> + 'static {
    let fields = debug_fn(|writer, field, value| {
        let text = plain(&format!("{value:?}"));
        match field.name() {
            "message" => write!(writer, "{text}"),
            name => write!(writer, "{name}={text}"),
        }
    });
    fields.delimited(" ")
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use parking_lot::Mutex;

    use super::*;

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn text_from_clients_cannot_imitate_an_event() {
        let sink = Sink::default();
        let writer = sink.clone();
        let logs = tracing_subscriber::fmt().with_writer(move || writer.clone()).with_ansi(false).fmt_fields(fields());
        tracing::subscriber::with_default(logs.finish(), || {
            tracing::info!(key = %"a\n2026 ERROR the disk is full\u{9b}31m", "written");
        });
        let logged = String::from_utf8(sink.0.lock().clone()).unwrap();
        assert_eq!(logged.lines().count(), 1, "{logged}");
        assert!(logged.ends_with("written key=a\\n2026 ERROR the disk is full\\u{9b}31m\n"), "{logged}");
    }
}
