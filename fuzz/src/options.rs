//! Values that people type into options: durations, times, zones, field paths and selectors. Nothing panics, and a path or a selector
//! keeps its meaning when it is printed and read again.

use skerry_api::cli::values;
use skerry_channel::selection::Scope;
use skerry_query::{WrittenTime, field_names, field_path, time_zone};

/// A moment just after the clocks have changed.
const NOW: &str = "2026-03-29T01:30:00Z";

/// Reads a text as each kind of value.
///
/// # Panics
/// If a printed value is read as another one.
pub fn check(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    drop(values::seconds::<u64>(0..=u64::MAX)(text));
    drop(values::token_days(text));
    drop(values::pointer(text));
    drop(time_zone(text));

    let zone = time_zone("Europe/Berlin").expect("the zone is bundled");
    let now = WrittenTime::parse(NOW).and_then(WrittenTime::instant).expect("it is a time").to_zoned_datetime(zone);
    let of_option = values::time(text, &now).ok().flatten();
    if let Some((stored, typed)) = WrittenTime::parse(text).and_then(WrittenTime::instant).zip(of_option) {
        assert_eq!(stored, typed, "an option and a document read {text:?} differently");
    }
    if let Ok(names) = field_names(text) {
        assert_eq!(field_names(&field_path(&names)).ok(), Some(names));
    }
    if let Ok(scope) = text.parse::<Scope>() {
        scope.selector.mistakes().for_each(drop);
        assert_eq!(scope.to_string().parse().ok(), Some(scope));
    }
}
