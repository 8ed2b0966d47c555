//! Reads the durations of all options and parameters.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

#[derive(Debug, thiserror::Error)]
#[error("write a duration with its unit, such as 90s, 15m, 24h or 30d")]
pub struct BadDuration;

/// Such as `90s`, `1h 30m`, `1.5h`, `30 days` or `PT2S`. A day has 24 hours, a month 30.44 days, and a year 365.25 days.
///
/// # Errors
/// [`BadDuration`], also for a negative one.
pub fn parse(text: &str) -> Result<Duration, BadDuration> {
    let of_span = || text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok();
    humantime::parse_duration(text).ok().or_else(of_span).ok_or(BadDuration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_usual_spelling_is_read() {
        for text in ["5400s", "90m", "90 min", "1h30m", "1h 30m", "1.5h", "1 hour, 30 minutes", "PT1H30M", "01:30:00"] {
            assert_eq!(parse(text).ok(), Some(Duration::from_secs(5_400)), "{text}");
        }
        for wrong in ["", "90", "-5s", "5s ago", "soon", "1e400s"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
