//! Pipelines, WebSocket messages, batons and forwarded requests. Arbitrary bytes never cause a
//! panic, and nothing but JSON is accepted.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| ferrolite_api::fuzz_hrana(bytes));
