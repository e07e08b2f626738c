//! What the API tells about the program, and only the top crate can know.

pub struct Program {
    pub commit: &'static str,
    pub build_time: &'static str,
    pub toolchain: &'static str,
    pub license: &'static str,
    pub openapi: &'static str,
}
