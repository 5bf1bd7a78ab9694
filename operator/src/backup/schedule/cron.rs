//! Evaluates a cron expression in a time zone.

use std::cmp::Ordering;

use croner::parser::{CronParser, Seconds, Year};
use croner::{CivilDate, CivilDateTime, CivilTime, Cron, CronDateTime, CronError, Resolution, Weekday};
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Timestamp, Zoned};

/// A cron expression and its time zone.
pub(super) struct Timetable {
    cron: Cron,
    zone: TimeZone,
}

impl Timetable {
    /// Parses `spec.schedule` and `spec.timeZone`.
    pub(super) fn parse(schedule: &str, zone: Option<&str>) -> Result<Self, String> {
        // Kubernetes accepts steps such as `0/15` too.
        let parser =
            CronParser::builder().seconds(Seconds::Optional).year(Year::Disallowed).sloppy_ranges(true);
        let cron = parser.build().parse(schedule);
        let cron = cron.map_err(|error| {
            format!("spec.schedule is not a cron expression such as `0 3 * * *`: {error}")
        })?;
        let zone = zone.map_or(Ok(TimeZone::UTC), TimeZone::get);
        let zone =
            zone.map_err(|_| "spec.timeZone is not an IANA time zone such as Europe/Paris".to_owned())?;
        Ok(Self { cron, zone })
    }

    /// Returns the first scheduled time after `time`, or `None` if the expression never matches.
    pub(super) fn after(&self, time: Timestamp) -> Option<Timestamp> {
        Some(self.cron.find_next_occurrence(&self.local(time), false).ok()?.0.timestamp())
    }

    /// Returns the last scheduled time up to and including `time`.
    pub(super) fn until(&self, time: Timestamp) -> Option<Timestamp> {
        Some(self.cron.find_previous_occurrence(&self.local(time), true).ok()?.0.timestamp())
    }

    fn local(&self, time: Timestamp) -> LocalTime {
        LocalTime(time.to_zoned(self.zone.clone()))
    }
}

/// Adapts this version of jiff to croner.
#[derive(Clone)]
struct LocalTime(Zoned);

impl CronDateTime for LocalTime {
    fn to_civil(&self) -> CivilDateTime {
        let time = &self.0;
        let wide = |part: i8| u32::from(part.unsigned_abs());
        CivilDateTime::new(
            CivilDate::from_parts_unchecked(time.year().into(), wide(time.month()), wide(time.day())),
            CivilTime::from_parts_unchecked(wide(time.hour()), wide(time.minute()), wide(time.second())),
        )
    }

    fn civil_weekday(&self) -> Weekday {
        Weekday::from_days_from_sunday(self.0.weekday().to_sunday_zero_offset().unsigned_abs().into())
    }

    fn resolve_civil(&self, civil: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        let parts = [civil.month(), civil.day(), civil.hour(), civil.minute(), civil.second()];
        let [month, day, hour, minute, second] = parts.map(|part| i8::try_from(part).unwrap_or(i8::MAX));
        let year = i16::try_from(civil.year()).unwrap_or(i16::MAX);
        let resolved = DateTime::new(year, month, day, hour, minute, second, 0).and_then(|time| {
            let candidates = self.0.time_zone().to_ambiguous_zoned(time);
            Ok(match candidates.offset() {
                AmbiguousOffset::Gap { .. } => Resolution::Gap,
                AmbiguousOffset::Unambiguous { .. } => Resolution::Single(Self(candidates.earlier()?)),
                AmbiguousOffset::Fold { .. } => {
                    Resolution::Ambiguous(Self(candidates.clone().earlier()?), Self(candidates.later()?))
                }
            })
        });
        resolved.map_err(|_| CronError::InvalidDate)
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        self.0.checked_add(SignedDuration::from_secs(seconds)).ok().map(Self)
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}
