//! A dump of PostgreSQL, and the same bytes as one of MySQL. Both passes must find the same rows.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    for header in ["-- PostgreSQL database dump\n", "-- MySQL dump 10.13\n"] {
        ferrolite_import::fuzz_file(&[header.as_bytes(), bytes, b"\n-- Dump completed"].concat());
    }
});
