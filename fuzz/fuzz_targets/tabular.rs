//! A file to import, in any format. Both passes over it must find the same rows.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| ferrolite_import::fuzz_file(bytes));
