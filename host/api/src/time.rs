//! Points in time, as users read and write them.

use std::time::{Duration, UNIX_EPOCH};

use chrono::DateTime;

/// The last time that RFC 3339 can express.
const LATEST_MS: u64 = 253_402_300_799_000;

/// Formats milliseconds since 1970 in RFC 3339.
#[must_use]
pub fn format(time_ms: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(time_ms.min(LATEST_MS));
    humantime::format_rfc3339_millis(time).to_string()
}

/// Parses a past time: RFC 3339, or a duration before `now_ms`.
///
/// # Errors
/// Says what is wrong with the text.
pub fn parse_past(text: &str, now_ms: u64) -> Result<u64, String> {
    if let Ok(ago) = humantime::parse_duration(text.trim_end_matches("ago").trim_end()) {
        return Ok(now_ms.saturating_sub(ago.as_millis().try_into().unwrap_or(u64::MAX)));
    }
    let time = DateTime::parse_from_rfc3339(text).map_err(|_| {
        format!(
            "{text:.60?} is not a time; write it like 2026-01-31T14:05:00Z or \
             2026-01-31T15:05:00.250+01:00, or as a duration ago, like 10m"
        )
    })?;
    match u64::try_from(time.timestamp_millis()).unwrap_or(0) {
        time_ms if time_ms <= now_ms => Ok(time_ms),
        _ => Err(format!(
            "{text} is in the future; it is now {}",
            format(now_ms)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_past_time_is_absolute_with_any_offset_or_a_duration_ago() {
        let parse = |text: &str| parse_past(text, 3_600_000);
        assert_eq!(parse("1970-01-01T01:00:01.2509+01:00"), Ok(1250));
        assert_eq!(parse(&format(1250)), Ok(1250));
        assert_eq!((parse("10m"), parse("1h ago")), (Ok(3_000_000), Ok(0)));
        assert_eq!((parse("1969-01-01T00:00:00Z"), parse("9y")), (Ok(0), Ok(0)));
        assert!(
            parse("1970-01-01T01:00:01Z")
                .unwrap_err()
                .contains("future")
        );
        for text in ["", "ago", "14:05", "1970-01-01T00:00:01", "-5m"] {
            assert!(parse(text).unwrap_err().contains("not a time"), "{text}");
        }
    }
}
