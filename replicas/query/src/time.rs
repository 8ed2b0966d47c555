//! Times in documents, and time zones. Aggregations and expiry read a time here, and every option that names a zone finds it here.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use serde::{Deserialize, Serialize};
use skerry_model::problem::Problem;

use crate::{malformed, quoted};

/// A date or time in RFC 3339, or in another extended form of ISO 8601.
#[derive(Debug, Clone, Copy)]
pub struct WrittenTime {
    date: Date,
    time: Option<Time>,
    offset: Option<Offset>,
}

/// The times that an expiry reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum ExpiryTimes {
    /// Only times in UTC, as in release 0.4. So an upgrade deletes no document that the expiry has skipped so far.
    #[default]
    OnlyUtc,
    /// All of RFC 3339.
    AnyOffset,
}

impl WrittenTime {
    /// `None` for any other text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        // The library also reads 20260301, which may be any number.
        let pieces = Pieces::parse(text).ok().filter(|_| text.as_bytes().get(4) == Some(&b'-'))?;
        Some(Self { date: pieces.date(), time: pieces.time(), offset: pieces.to_numeric_offset() })
    }

    /// `None` without a time of day or an offset.
    #[must_use]
    pub fn instant(self) -> Option<Timestamp> {
        self.offset?.to_timestamp(self.date.to_datetime(self.time?)).ok()
    }

    /// The date and the time of day in a zone. Without an offset, they count as they are written.
    pub(crate) fn in_zone(self, zone: &TimeZone) -> (Date, Option<Time>) {
        // The first and the last day often stand for "never", and have no neighbour.
        let local = self.instant().map(|instant| zone.to_datetime(instant)).filter(|local| local.year() >= 0);
        local.map_or((self.date, self.time), |local: DateTime| (local.date(), Some(local.time())))
    }
}

/// The zone with a name such as `Europe/Berlin`. Each program has its own copy of the IANA database, so replicas of one release agree
/// whatever their systems have.
///
/// # Errors
/// When there is no such zone.
pub fn time_zone(name: &str) -> Result<TimeZone, Problem> {
    let found = TimeZoneDatabase::bundled().get(name).ok().filter(|zone| zone.iana_name().is_some());
    found.ok_or_else(|| {
        malformed(format!("there is no time zone {}: use a name such as Europe/Berlin or UTC", quoted(name)))
    })
}
