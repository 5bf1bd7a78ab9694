//! The durations that people type and read. A day has 24 hours, and every text of [`brief`] is accepted by [`parse`].

use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;

/// A number with more digits than this can exceed the range of jiff, depending on its unit.
const SAFE_DIGITS_MAX: usize = 6;
/// The longest duration: the most days that jiff reads, which are about 20,000 years.
const MILLIS_MAX: u64 = 7_304_484 * 86_400_000;

/// The error returned when a duration cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The number has no unit, so it could mean seconds or milliseconds.
    #[error("missing unit: add one, such as {0}s or {0}ms")]
    UnitMissing(String),
    /// The text is not a sequence of numbers with known units.
    #[error(
        "expected numbers with units (d, h, m, s or ms), largest first, such as 15s, 500ms, 1.5s, 1m30s or 7d"
    )]
    Malformed,
    /// The duration exceeds about 20,000 years.
    #[error("the duration is too long")]
    TooLong,
}

/// Parses a duration in the style of Go, such as `15s`, `500ms`, `1.5s`, `1h30m` or `7d`.
///
/// Units go from largest to smallest, and only the last number can have a fraction. Days cannot. `0` needs no unit.
///
/// # Errors
/// [`DurationError`] if the text is not a valid duration.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    if text.split('.').count() <= 2 && text.split('.').all(is_digits) {
        return Err(DurationError::UnitMissing(text.to_owned()));
    }
    // jiff accepts more, and would read `1,500ms` as 1.5 ms.
    if !text.chars().all(|c| c.is_ascii_digit() || ".dhmsuµn".contains(c)) {
        return Err(DurationError::Malformed);
    }
    let duration = SpanParser::new()
        .parse_span(text)
        .and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    let is_huge = text.split(|c: char| !c.is_ascii_digit()).any(|digits| digits.len() > SAFE_DIGITS_MAX);
    match duration.map(|duration| duration.unsigned_abs()) {
        Ok(duration) if duration <= Duration::from_millis(MILLIS_MAX) => Ok(duration),
        Err(_) if !is_huge => Err(DurationError::Malformed),
        Ok(_) | Err(_) => Err(DurationError::TooLong),
    }
}

/// Like [`parse`], in whole milliseconds.
///
/// # Errors
/// [`DurationError`] if the text is not a valid duration.
pub fn parse_millis(text: &str) -> Result<u64, DurationError> {
    u64::try_from(parse(text)?.as_millis()).map_err(|_| DurationError::TooLong)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Formats milliseconds with at most two units: `850ms`, `41s`, `2m5s`, `3h0m`, `2d4h`.
#[must_use]
pub fn brief(millis: u64) -> String {
    let seconds = millis.min(MILLIS_MAX) / 1_000;
    match seconds {
        0 => format!("{millis}ms"),
        1..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m{}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h{}m", seconds / 3_600, seconds % 3_600 / 60),
        86_400.. => format!("{}d{}h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_a_number_and_a_unit() {
        assert_eq!(parse("15s"), Ok(Duration::from_secs(15)));
        assert_eq!(parse("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(parse("1h"), Ok(Duration::from_secs(3_600)));
        assert_eq!(parse("0s"), Ok(Duration::ZERO));
    }

    #[test]
    fn units_can_be_combined_and_the_last_can_have_a_fraction() {
        for (text, millis) in [
            ("1m30s", 90_000),
            ("1.5s", 1_500),
            ("0.25h", 900_000),
            ("1h2m3.5s", 3_723_500),
            ("2000us", 2),
            ("1d", 86_400_000),
            ("365d", 31_536_000_000),
            ("1d12h0.5m", 129_630_000),
            ("007s", 7_000),
            ("0", 0),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn an_integer_with_one_unit_is_exact_over_the_whole_range() {
        for (unit, unit_ms) in [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)] {
            let largest = MILLIS_MAX / unit_ms;
            for number in (0..64).map(|shift| largest >> shift) {
                let expected = Ok(Duration::from_millis(number * unit_ms));
                assert_eq!(parse(&format!("{number}{unit}")), expected);
                assert_eq!(parse(&format!("{number:018}{unit}")), expected);
            }
            assert_eq!(parse(&format!("{}{unit}", largest + 1)), Err(DurationError::TooLong));
        }
    }

    #[test]
    fn a_bare_number_is_refused_with_a_hint() {
        let error = parse("15").unwrap_err();
        assert_eq!(error, DurationError::UnitMissing("15".to_owned()));
        assert_eq!(error.to_string(), "missing unit: add one, such as 15s or 15ms");
        assert_eq!(parse("1.5"), Err(DurationError::UnitMissing("1.5".to_owned())));
    }

    #[test]
    fn malformed_durations_are_rejected() {
        for text in [
            "", "s", "-1s", "1,500ms", "1:30:00", "30s1m", "1..5s", "1 s", "1.5d", "1h1d", "1w", "1S", "10s5",
        ] {
            assert_eq!(parse(text), Err(DurationError::Malformed), "{text:?}");
        }
        assert_eq!(parse("99999999999999999999s"), Err(DurationError::TooLong));
        assert_eq!(parse("18446744073709551615h"), Err(DurationError::TooLong));
    }

    #[test]
    fn every_formatted_duration_is_parsed_to_one_with_the_same_text() {
        for millis in (0..64).map(|shift| u64::MAX >> shift).chain([0, 60_000, 172_800_000]) {
            let text = brief(millis);
            assert_eq!(parse_millis(&text).map(brief).as_ref(), Ok(&text));
        }
    }

    #[test]
    fn a_duration_is_formatted_with_at_most_two_units() {
        for (millis, text) in [
            (0, "0ms"),
            (999, "999ms"),
            (1_000, "1s"),
            (59_999, "59s"),
            (125_000, "2m5s"),
            (10_800_000, "3h0m"),
            (187_200_000, "2d4h"),
        ] {
            assert_eq!(brief(millis), text);
        }
    }
}
