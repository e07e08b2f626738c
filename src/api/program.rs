//! What the API tells about the program, and only the top crate can know.

use std::sync::OnceLock;

pub struct Program {
    pub commit: &'static str,
    pub build_time: &'static str,
    pub toolchain: &'static str,
    pub license: &'static str,
    pub openapi: &'static str,
}

static PROGRAM: OnceLock<&Program> = OnceLock::new();

pub(crate) fn set(program: &'static Program) {
    PROGRAM.get_or_init(|| program);
}

pub(crate) fn get() -> &'static Program {
    PROGRAM.get().expect("handlers run behind a front, which has set it")
}
