//! Reads the SRV records in a name server's response. `simple_dns` takes a packet as a whole or not
//! at all, so one odd record would hide the good ones. This skips whatever it does not need.

use simple_dns::{PacketFlag, RCODE, TYPE, header_buffer as header};
use std::io;

const HEADER_BYTES: usize = 12;
/// The type and the class, which follow the name in a question.
const QUESTION_END_BYTES: usize = 4;
/// A byte from this value on begins a pointer to the rest of a name.
const POINTER: u8 = 0xc0;
/// A name has no more labels, with a pointer before each.
const NAME_STEPS_MAX: usize = 256;

/// A host name with a port.
pub type Service = (String, u16);

pub fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

/// `None`: the response is truncated, and must be asked for over TCP.
pub fn read_response(bytes: &[u8], query: &[u8]) -> io::Result<Option<Vec<Service>>> {
    let body = bytes.get(HEADER_BYTES..).ok_or_else(|| invalid("an answer without a header"))?;
    let different = || invalid("a response to a different query");
    if header::id_unchecked(bytes) != header::id_unchecked(query)
        || !header::has_flags_unchecked(bytes, PacketFlag::RESPONSE)
    {
        return Err(different());
    }
    // The rest may end anywhere (RFC 2181, section 9).
    if header::has_flags_unchecked(bytes, PacketFlag::TRUNCATION) {
        return Ok(None);
    }
    let name = &query[HEADER_BYTES..query.len() - QUESTION_END_BYTES];
    let repeats_name = body.get(..name.len()).is_some_and(|it| it.eq_ignore_ascii_case(name));
    if header::questions_unchecked(bytes) > 0 && !repeats_name {
        return Err(different());
    }
    match header::rcode_unchecked(bytes) {
        RCODE::NoError => Ok(services(bytes)),
        RCODE::NameError => Ok(Some(Vec::new())),
        other => Err(invalid(format!("it answers {other:?}"))),
    }
}

/// `None`: the packet ends before its answers do.
fn services(bytes: &[u8]) -> Option<Vec<Service>> {
    let mut at = HEADER_BYTES;
    for _ in 0..header::questions_unchecked(bytes) {
        at = end_of_name(bytes, at)? + QUESTION_END_BYTES;
    }
    let mut found = Vec::new();
    for _ in 0..header::answers_unchecked(bytes) {
        // The type, the class, the time to live, and the length of the data.
        let fields = end_of_name(bytes, at)?;
        let data = fields + 10;
        at = data + usize::from(number(bytes, fields + 8)?);
        let up_to_end = bytes.get(..at)?;
        if TYPE::from(number(bytes, fields)?) == TYPE::SRV {
            // The priority, the weight, the port, and the target.
            found.extend(host(up_to_end, data + 6).zip(number(up_to_end, data + 4)));
        }
    }
    Some(found)
}

fn number(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn end_of_name(bytes: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *bytes.get(at)? {
            0 => return Some(at + 1),
            POINTER.. => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}

/// `None`: the name is malformed, or is ".", which means that the service does not exist there.
fn host(bytes: &[u8], mut at: usize) -> Option<String> {
    let mut labels: Vec<&str> = Vec::new();
    for _ in 0..NAME_STEPS_MAX {
        match *bytes.get(at)? {
            0 => return (!labels.is_empty()).then(|| labels.join(".")),
            POINTER.. => at = usize::from(number(bytes, at)? & 0x3fff),
            length => {
                let label = bytes.get(at + 1..)?.get(..usize::from(length))?;
                labels.push(str::from_utf8(label).ok().filter(|it| !it.contains('.'))?);
                at += 1 + label.len();
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUERY: &[u8] = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x02_x\x02db\0\0\x21\0\x01";

    fn record(kind: u8, data: &[u8]) -> Vec<u8> {
        [&[0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 5, 0, data.len() as u8], data].concat()
    }

    /// Its target ends with a pointer to `db` in the question.
    fn good(port: u8) -> Vec<u8> {
        record(33, &[0, 0, 0, 0, 0, port, 1, b'h', 0xc0, 15])
    }

    fn response(answers: &[Vec<u8>], additional: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = [QUERY.to_vec(), answers.concat(), additional.concat()].concat();
        (bytes[2], bytes[7], bytes[11]) = (0x81, answers.len() as u8, additional.len() as u8);
        bytes
    }

    fn ports(bytes: &[u8]) -> Option<Vec<u16>> {
        let found = read_response(bytes, QUERY).unwrap()?;
        assert!(found.iter().all(|it| it.0 == "h.db"), "{found:?}");
        Some(found.into_iter().map(|it| it.1).collect())
    }

    #[test]
    fn a_response_is_truncated_wherever_it_is_cut() {
        let mut whole = response(&[good(1), good(2)], &[]);
        assert_eq!(ports(&whole), Some(vec![1, 2]));
        assert!((QUERY.len()..whole.len()).all(|end| ports(&whole[..end]).is_none()), "no bit");
        whole[2] |= 2;
        assert!((HEADER_BYTES..=whole.len()).all(|end| ports(&whole[..end]).is_none()));
    }

    #[test]
    fn no_odd_record_hides_the_good_ones() {
        let first = QUERY.len() as u8;
        let mut odd = vec![
            record(33, &[0, 0, 0, 0, 0, 9, 0]),
            record(33, &[0, 0, 0, 0, 0, 9, 5, b'h']),
            record(33, &[0, 0, 0, 0, 0, 9, 0xc0, first + 18]),
        ];
        for kind in 0..=255 {
            odd.extend([&[][..], &[255], &[255; 5], &[255; 40]].map(|data| record(kind, data)));
        }
        for odd in odd {
            let bytes = response(&[odd.clone(), good(1), odd.clone(), good(2)], &[odd, vec![9]]);
            assert_eq!(ports(&bytes), Some(vec![1, 2]), "{bytes:?}");
        }
        let padded = record(33, &[0, 0, 0, 0, 0, 3, 1, b'h', 0xc0, 15, 0, 0]);
        assert_eq!(ports(&response(&[padded], &[])), Some(vec![3]));
    }

    #[test]
    fn the_response_to_another_query_is_refused_and_no_byte_causes_a_panic() {
        let whole = response(&[good(1), good(2)], &[]);
        for (at, byte) in (0..whole.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut bytes = whole.clone();
            bytes[at] = byte;
            let is_foreign = matches!(at, 0 | 1 | 12..19) && !byte.eq_ignore_ascii_case(&whole[at]);
            assert!(read_response(&bytes, QUERY).is_err() || !is_foreign, "{at} {byte}");
        }
        assert!(read_response(&whole[..11], QUERY).is_err());
        assert!(read_response(QUERY, QUERY).is_err());
    }
}
