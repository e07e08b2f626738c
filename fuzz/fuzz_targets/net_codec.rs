//! Calls, answers, fetches and Raft messages. Arbitrary bytes never cause a panic, and every
//! decoded value has exactly one encoding.
#![no_main]

use ferrolite_transport::net::codec::{
    decode_answer, decode_call, decode_fetch, encode_answer, encode_call, encode_fetch,
};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    // The version at the start is mostly valid, so that the fuzzer reaches the code after it.
    let versioned = |version: u8| [&[version], bytes].concat();
    // The version is 1 for Raft messages and 3 for all others.
    for bytes in [bytes, &versioned(1), &versioned(3)] {
        let mut again = Vec::new();
        if let Ok(call) = decode_call(bytes) {
            encode_call(&call, &mut again).expect("decoded data are within the limits");
            assert_eq!(again, bytes);
        }
        again.clear();
        if let Ok(answer) = decode_answer(bytes) {
            encode_answer(&answer, &mut again).expect("decoded data are within the limits");
            assert_eq!(again, bytes);
        }
        if let Ok((callers, wanted)) = decode_fetch(bytes) {
            assert_eq!(
                encode_fetch(&callers, wanted).expect("decoded data are within the limits"),
                bytes
            );
        }
        again.clear();
        if let Ok(envelope) = raft::wire::decode(bytes) {
            raft::wire::encode(&envelope, &mut again);
            assert_eq!(again, bytes);
        }
    }
});
