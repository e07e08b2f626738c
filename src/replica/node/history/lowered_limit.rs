//! The limit of the change stream while the disks are short of space.
//!
//! A lowered limit is an odd number of bytes, and its last 16 bits name the configured one. So that
//! is in the log and in each snapshot for any later leader, and every release reads a plain size.

const MASK: u64 = 0xffff;
const COUNT_MAX: u64 = 0x3ff;

/// 16 decimal and 16 binary units, from a megabyte upwards.
fn unit(number: u64) -> u64 {
    let power = (number / 2) as u32;
    if number.is_multiple_of(2) { 10u64.saturating_pow(6 + power) } else { 1 << (20 + power) }
}

fn decode(code: u64) -> u64 {
    ((code & MASK) >> 6).saturating_mul(unit((code >> 1) & 31))
}

/// The limit that was configured, if this one is lowered. Beyond three digits it is rounded up.
pub(crate) fn configured(limit: u64) -> Option<u64> {
    Some(decode(limit)).filter(|configured| !limit.is_multiple_of(2) && *configured > limit)
}

/// A limit just below `bytes` in place of `limit`. `None`: it would not be lower.
pub(crate) fn lower(limit: u64, bytes: u64) -> Option<u64> {
    let configured = configured(limit).unwrap_or(limit);
    let code_of = |number| {
        let count = configured.div_ceil(unit(number));
        (count <= COUNT_MAX).then_some((count << 6) | (number << 1) | 1)
    };
    let code = (0..32).filter_map(code_of).min_by_key(|code| decode(*code))?;
    Some((bytes.saturating_sub(code) & !MASK) | code).filter(|lowered| *lowered < limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lowered_limit_names_the_configured_one() {
        for limit in [32_000_000, 64 << 20, 256_000_000, 1_500_000_000, 3 << 40] {
            assert_eq!(configured(limit), None);
            let first = lower(limit, 20 << 20).unwrap();
            let second = lower(first, 1 << 20).unwrap();
            assert!(((1 << 20) - MASK..=1 << 20).contains(&second));
            assert_eq!([configured(first), configured(second)], [Some(limit); 2]);
            assert_eq!(lower(second, 1 << 20), None);
        }
        assert_eq!(configured(1), None);
    }
}
