//! Reads the values of options as people type them: durations, times and fields. Each kind is read alike by all commands.

use std::ops::RangeInclusive;

use jiff::civil::{DateTime, Time};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Span, Timestamp, ZonedDateTime};
use skerry_model::document;
use skerry_model::env::{Clock as _, SystemClock};
use skerry_model::problem::Problem;
use skerry_query::{WrittenTime, field_names};

use crate::bodies::TOKEN_DAYS_MAX;
use crate::duration;

const DAY_SECONDS: u64 = 24 * 60 * 60;

/// Why a local time names no single moment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TimeError {
    #[error("{text} did not exist in {zone}, where the clocks changed: add an offset, such as {text}+01:00")]
    Skipped { text: String, zone: String },
    #[error("{text} happened twice in {zone}, where the clocks changed: add an offset, such as {text}+01:00")]
    Twice { text: String, zone: String },
    #[error(
        "{text} is a local time, but the zone of this machine is unknown: give a date and an offset, or set TZ, such as TZ=UTC"
    )]
    NoZone { text: String },
}

/// Reads a number of seconds, or a duration such as `24h`.
pub fn seconds<T: TryFrom<u64>>(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| count(text, 1, "seconds", &range)
}

/// Reads a number of days, or a duration such as `2w`.
pub fn days<T: TryFrom<u64>>(max: u64) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| count(text, DAY_SECONDS, "days", &(1..=max))
}

/// Reads how long a token is valid.
pub fn token_days(text: &str) -> Result<u32, String> {
    days(TOKEN_DAYS_MAX.into())(text)
}

fn count<T: TryFrom<u64>>(text: &str, unit_seconds: u64, unit: &str, range: &RangeInclusive<u64>) -> Result<T, String> {
    let count = text.parse().or_else(|_| {
        let duration =
            duration::parse(text).map_err(|_| format!("write a number of {unit}, or a duration such as 24h or 30d"))?;
        let is_whole = duration.subsec_nanos() == 0 && duration.as_secs() % unit_seconds == 0;
        is_whole.then_some(duration.as_secs() / unit_seconds).ok_or_else(|| format!("it is no whole number of {unit}"))
    })?;
    let outside = || match *range.end() {
        u64::MAX => format!("it must be at least {}", range.start()),
        max => format!("it must be {} to {max} {unit}", range.start()),
    };
    T::try_from(count).ok().filter(|_| range.contains(&count)).ok_or_else(outside)
}

/// The present, in the zone of this machine. That zone may be [unknown](TimeZone::is_unknown).
#[must_use]
pub fn now() -> ZonedDateTime {
    let now = Timestamp::from_millisecond(SystemClock.now_ms().cast_signed()).unwrap_or_default();
    now.to_zoned_datetime(TimeZone::try_system().unwrap_or(TimeZone::unknown()))
}

/// Reads a time such as `2026-03-29T14:03:00Z`, `2026-03-29 14:03`, `14:03` or `2h ago`. Without an offset it is in the zone of `now`,
/// and without a date it is the most recent one. `None` if the text is no time.
pub fn time(text: &str, now: &ZonedDateTime) -> Result<Option<Timestamp>, TimeError> {
    // An option reads a time as a document does. The library also reads the compact forms of ISO 8601.
    if let Some(time) = WrittenTime::parse(text).and_then(WrittenTime::instant).or_else(|| text.parse().ok()) {
        return Ok(Some(time));
    }
    if text.ends_with("ago") {
        return Ok(text.parse::<Span>().ok().and_then(|span| now.checked_add(span).ok()).map(|then| then.timestamp()));
    }
    let most_recent = || {
        let today = now.date().to_datetime(text.parse::<Time>().ok()?);
        if today > now.datetime() { today.yesterday().ok() } else { Some(today) }
    };
    text.parse().ok().or_else(most_recent).map_or(Ok(None), |local| in_zone(text, local, now.time_zone()))
}

fn in_zone(text: &str, time: DateTime, zone: &TimeZone) -> Result<Option<Timestamp>, TimeError> {
    let text = text.to_owned();
    if zone.is_unknown() {
        return Err(TimeError::NoZone { text });
    }
    let ambiguous = zone.to_ambiguous_timestamp(time);
    let zone = zone.iana_name().unwrap_or("the local time zone").to_owned();
    match ambiguous.offset() {
        AmbiguousOffset::Gap { .. } => Err(TimeError::Skipped { text, zone }),
        AmbiguousOffset::Fold { .. } => Err(TimeError::Twice { text, zone }),
        AmbiguousOffset::Unambiguous { .. } => Ok(ambiguous.unambiguous().ok()),
    }
}

/// Turns a [`time`] into the form that a node reads. The node judges any other text, such as an SCN or an ETag.
pub fn moment(text: &str) -> Result<String, TimeError> {
    // The library would also take an SCN such as 1403 for a time.
    let is_for_node = text.parse::<Timestamp>().is_ok() || !text.contains([':', '-', ' ']);
    let time = if is_for_node { None } else { time(text, &now())? };
    Ok(time.map_or_else(|| text.to_owned(), |time| time.to_string()))
}

/// Reads a field as the JSON Pointer `/a/b` or as the path `a.b`, and returns its pointer.
pub fn pointer(text: &str) -> Result<String, Problem> {
    if text.is_empty() || text.starts_with('/') {
        Ok(text.to_owned())
    } else {
        Ok(document::pointer(&field_names(text)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_must_fit_its_option() {
        assert_eq!(["3600", "1h", "60m"].map(seconds::<u64>(0..=3_600)), [const { Ok(3_600) }; 3]);
        assert_eq!(seconds::<u64>(0..=3_600)("2h"), Err("it must be 0 to 3600 seconds".to_owned()));
        assert_eq!(seconds::<u64>(1..=u64::MAX)("1500ms"), Err("it is no whole number of seconds".to_owned()));
        assert_eq!(token_days("36h"), Err("it is no whole number of days".to_owned()));
    }

    #[test]
    fn a_local_time_needs_a_known_zone() {
        let now = "2026-10-25T13:30:00Z".parse::<Timestamp>().unwrap().to_zoned_datetime(TimeZone::unknown());
        assert!(matches!(time("12:03", &now), Err(TimeError::NoZone { .. })));
        assert_eq!(time("2h ago", &now), Ok("2026-10-25T11:30:00Z".parse().ok()));
    }

    #[test]
    fn a_moment_of_the_node_stays_as_it_is() {
        for text in ["1403", "20260329", "now", "0001.77", "\"0001.5.6.7.0\"", "2026-03-29T14:03:00+01:00", "last week"]
        {
            assert_eq!(moment(text).as_deref(), Ok(text));
        }
    }
}
