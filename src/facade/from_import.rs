//! The released items of `ferrolite-import`.

pub mod tabular {
    pub use ferrolite_import::fuzz_file;
}
