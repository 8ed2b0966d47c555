//! Logs of a process: tracing events on standard error, as text or as JSON.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::debug_fn;

use super::output::plain;

/// Starts logging. The environment variable named `variable` holds the filter, such as `info,skerry_host::node=debug`.
/// Without a valid filter there, `default` applies. If the process logs already, nothing changes.
pub fn begin(variable: &str, default: &str, json: bool) {
    begin_with(std::env::var(variable).ok().as_deref(), default, json);
}

/// Like [`begin`], with the filter that the user has chosen.
pub fn begin_with(chosen: Option<&str>, default: &str, json: bool) {
    let chosen = chosen.and_then(|chosen| EnvFilter::try_new(filter(chosen)).ok());
    let filter = chosen.unwrap_or_else(|| EnvFilter::new(filter(default)));
    let logs = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    let logs = logs.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()));
    // Otherwise a failed write is reported with `eprintln!`, which fails too and panics in the task that logged.
    let logs = logs.log_internal_errors(false);
    // It fails when the process logs already, as in tests. The earlier settings then stay.
    let _ = if json { logs.json().try_init() } else { logs.fmt_fields(fields()).try_init() };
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
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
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
