//! A stream of requests. The engine must read the same requests in whatever pieces it arrives.
#![no_main]

use ferrolite_api::engine::{fuzz_head, fuzz_stream};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    fuzz_head(bytes);
    fuzz_stream(bytes);
});
