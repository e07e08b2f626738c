//! The frames of a WebSocket mean the same however they are cut into pieces.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| ferrolite_api::engine::fuzz_websocket(bytes));
