//! The command line: the input has one argument per line.
#![no_main]

use ferrolite_base::config::{Config, parse};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let words: Vec<String> = text.split('\n').map(str::to_owned).collect();
    match parse::parse(&words) {
        Ok(raw) => {
            if let Err(error) = Config::from_flags(&raw) {
                assert!(!error.to_string().is_empty());
            }
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
});
