//! Refuses an upload that arrives twice. A browser sends a request again, unasked, if a connection
//! that it has used before breaks before the first byte of the response.

use crate::engine::Response;
use crate::front::ApiCall;
use crate::reply;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// The repeat follows at once, so only the latest names matter.
const NAMES_MAX: usize = 1024;

static NAMES: Mutex<VecDeque<blake3::Hash>> = Mutex::new(VecDeque::new());

/// Notes the request's `X-Ferrolite-Upload`, if it has one.
pub fn refuse(call: &ApiCall) -> Result<(), Response> {
    let Some(name) = call.request.headers.get("x-ferrolite-upload") else { return Ok(()) };
    let name = blake3::hash(name.as_bytes());
    let mut names = NAMES.lock();
    if names.contains(&name) {
        let text = "this upload has arrived before, and its rows may be stored";
        return Err(reply::text_error(409, text));
    }
    if names.len() == NAMES_MAX {
        names.pop_front();
    }
    names.push_back(name);
    Ok(())
}
