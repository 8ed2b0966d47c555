//! Passes warnings, errors and panics to the host.

use std::fmt::{Debug, Write as _};

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::host::SharedHost;

/// The host of the database that was opened last.
static HOST: Mutex<Option<SharedHost>> = Mutex::new(None);

pub(crate) fn report_to(host: SharedHost) {
    if HOST.lock().replace(host).is_none() {
        std::panic::set_hook(Box::new(|panic| self::host().iter().for_each(|host| host.panicked(&panic.to_string()))));
        tracing::subscriber::set_global_default(HostLog).expect("this is the first database");
    }
}

fn host() -> Option<SharedHost> {
    HOST.lock().clone()
}

struct HostLog;

impl Subscriber for HostLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(text, "{value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });
        let level = if *event.metadata().level() == Level::ERROR { "error" } else { "warn" };
        host().iter().for_each(|host| host.log(level, &text));
    }

    // No span is enabled.

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
