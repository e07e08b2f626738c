//! When a failed request is sent again. Pure functions.

use ferrolite_base::sys::backoff::doubled;
use ferrolite_base::text::time::parse_http;
use std::time::Duration;

/// The pause after the first failure. It doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(300);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Whether a service responds with this status when it may succeed a little later.
pub fn is_temporary(status: u16) -> bool {
    matches!(status, 408 | 429 | 500 | 502 | 503 | 504)
}

/// Whether a second request with this method changes nothing more (RFC 9110, section 9.2.2).
pub fn is_idempotent(method: &str) -> bool {
    matches!(method, "GET" | "HEAD" | "OPTIONS" | "PUT" | "DELETE")
}

/// The pause after this failed attempt, which counts from 1. A random part keeps clients apart that
/// have failed at the same moment. `demanded`: what the service has asked for, if it has.
pub fn pause(attempt: u32, demanded: Option<Duration>, random: u64) -> Duration {
    let half = doubled(PAUSE_MIN, attempt - 1, PAUSE_MAX) / 2;
    let part = half.mul_f64((random >> 11) as f64 / (1_u64 << 53) as f64);
    match demanded {
        Some(demanded) => demanded + part,
        None => half + part,
    }
}

/// The value of `Retry-After`: seconds, or a date. `now`: the `Date` of the same response, so that
/// the clocks need not agree.
pub fn retry_after(value: &str, now: Option<&str>) -> Option<Duration> {
    if let Ok(seconds) = value.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let seconds = parse_http(value)? - parse_http(now?)?;
    Some(Duration::from_secs(seconds.max(0).unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_differ() {
        let ms = |attempt, random| pause(attempt, None, random).as_millis();
        assert_eq!((ms(1, 0), ms(2, 0), ms(3, 0), ms(60, 0)), (150, 300, 600, 5000));
        assert_eq!((ms(1, u64::MAX), ms(60, u64::MAX)), (300, 10_000));
        let demanded = pause(1, Some(Duration::from_secs(7)), u64::MAX);
        assert!(demanded >= Duration::from_secs(7) && demanded < Duration::from_secs(8));
    }

    #[test]
    fn a_service_may_name_seconds_or_a_date() {
        let date = "Sun, 06 Nov 1994 08:49:37 GMT";
        assert_eq!(parse_http(date), Some(784_111_777));
        assert_eq!(parse_http("Thu, 29 Feb 2024 00:00:00 GMT"), Some(1_709_164_800));
        assert_eq!(retry_after(" 120 ", None), Some(Duration::from_secs(120)));
        let now = Some("Sun, 06 Nov 1994 08:49:07 GMT");
        assert_eq!(retry_after(date, now), Some(Duration::from_secs(30)));
        assert_eq!(retry_after("Sun, 06 Nov 1994 08:00:00 GMT", now), Some(Duration::ZERO));
        for bad in ["", "-1", "soon", "Sun, 06", "Sun, 06 Nov 1994 08:49", "Sun, 6 Foo 1 1:1:1 GMT"]
        {
            assert_eq!(retry_after(bad, now), None, "{bad}");
        }
        assert_eq!(retry_after(date, None), None);
    }
}
