//! A moment as people write it.

use jiff::{Timestamp, ZonedDateTime};
use skerry_api::cli::values::{self, TimeError};
use skerry_model::{RestorePointName, Scn, Timeline};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli) enum MomentText {
    /// Everything that is archived.
    End,
    /// Programs get an SCN together with its timeline.
    Scn(Option<Timeline>, Scn),
    Time(Timestamp),
    Point(RestorePointName),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(in crate::cli) enum Error {
    #[error(
        "{0:?} is no moment: use a time such as 14:03, \"2026-03-29 14:03\" or \"2h ago\", an SCN, the name of a restore \
         point, or end"
    )]
    Form(String),
    #[error("{text} lies in the future: it is {now}")]
    Future { text: String, now: String },
    #[error(transparent)]
    Time(#[from] TimeError),
}

pub(super) fn parse(text: &str, now: &ZonedDateTime) -> Result<MomentText, Error> {
    if text == "end" {
        return Ok(MomentText::End);
    }
    let parts = text.split_once('.').and_then(|(timeline, scn)| Some((Some(timeline.parse().ok()?), scn)));
    let (timeline, scn) = parts.unwrap_or((None, text));
    if let Ok(scn) = scn.parse() {
        return Ok(MomentText::Scn(timeline, scn));
    }
    // Names come before times, because a name such as t10 is also a time in ISO 8601.
    if let Ok(name) = text.parse() {
        return Ok(MomentText::Point(name));
    }
    let time = values::time(text, now)?.ok_or_else(|| Error::Form(text.to_owned()))?;
    if time > now.timestamp() {
        return Err(Error::Future { text: text.to_owned(), now: format!("{:.0}", now.timestamp()) });
    }
    Ok(MomentText::Time(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> ZonedDateTime {
        "2026-10-25T13:30:00+01:00[Europe/Berlin]".parse().unwrap()
    }

    #[track_caller]
    fn check(text: &str, expected: &str) {
        let MomentText::Time(time) = parse(text, &now()).unwrap() else { panic!("{text} is a time") };
        assert_eq!(time.to_string(), expected, "{text}");
    }

    #[test]
    fn times_are_those_of_the_operator() {
        check("2026-10-24T14:03:00Z", "2026-10-24T14:03:00Z");
        check("2026-10-24 14:03", "2026-10-24T12:03:00Z");
        check("2026-10-24", "2026-10-23T22:00:00Z");
        check("12:03", "2026-10-25T11:03:00Z");
        check("12:03:30", "2026-10-25T11:03:30Z");
        check("12:03:30.080", "2026-10-25T11:03:30.08Z");
        // Yesterday, since this time has not come today.
        check("14:03", "2026-10-24T12:03:00Z");
        check("2h ago", "2026-10-25T10:30:00Z");
        check("1 day ago", "2026-10-24T11:30:00Z");
    }

    #[test]
    fn other_moments_are_numbers_and_names() {
        assert_eq!(parse("end", &now()), Ok(MomentText::End));
        let (timeline, scn) = (Timeline::from_bytes([7; 16]), Scn::from_bits(77));
        assert_eq!(parse("77", &now()), Ok(MomentText::Scn(None, scn)));
        assert_eq!(parse(&format!("{timeline}.77"), &now()), Ok(MomentText::Scn(Some(timeline), scn)));
        for name in ["before-import", "v1.2", "t120300"] {
            assert_eq!(parse(name, &now()), Ok(MomentText::Point(name.parse().unwrap())));
        }
    }

    #[test]
    fn impossible_times_are_refused() {
        assert!(matches!(parse("2026-03-29 02:30", &now()), Err(Error::Time(TimeError::Skipped { .. }))));
        assert!(matches!(parse("2026-10-25 02:30", &now()), Err(Error::Time(TimeError::Twice { .. }))));
        assert!(matches!(parse("2026-10-26 02:30", &now()), Err(Error::Future { .. })));
        assert!(matches!(parse("Tuesday", &now()), Err(Error::Form(_))));
    }
}
