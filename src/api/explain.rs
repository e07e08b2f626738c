//! Tells a client what is wrong with its request. Statuses are those of rqlite, and so is the start
//! of each body. Our words follow there, and stand in a header too.

use crate::engine::{Response, ResponseBody};
use crate::headers::{self, CONTENT_TYPE, REASON};
use crate::reply;
use crate::router::Route;
use ferrolite_base::auth::{Credentials, Permission};

const UNKNOWN_PATH: &str = "no such path: statements go to /db/execute, /db/query or /db/request, \
                            and /openapi.json lists all routes";
const NOT_A_LIST: &str = "the body must be a JSON list such as [\"SELECT 1\"]. /db/execute and \
                          /db/query also take plain SQL, with Content-Type: text/plain";

/// What is added to the response to one request, whoever makes it.
#[derive(Default)]
pub(crate) struct Notes {
    pub warning: Option<String>,
}

impl Notes {
    pub fn add_to(self, response: &mut Response) {
        if let Some(warning) = self.warning {
            response.headers.push((headers::WARNING, headers::printable(&warning)));
        }
        let reason = response.headers.iter().find(|(name, _)| *name == REASON);
        match (response.status, reason.map(|(_, reason)| reason.clone())) {
            (401 | 404 | 405, None) => response.headers.push((REASON, reason_in(response))),
            (400 | 401 | 404 | 405, Some(reason)) => append(response, &reason),
            _ => {}
        }
    }
}

/// The words of a body that explains itself, in JSON or as a line of text.
fn reason_in(response: &Response) -> String {
    let ResponseBody::Bytes(body) = &response.body else { return String::new() };
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let text = String::from_utf8_lossy(body);
    let line = json["error"].as_str().unwrap_or(&text).lines().next().unwrap_or_default();
    headers::printable(&format!("{line:.400}"))
}

/// Adds a line to a body. One in JSON has its own words, and stays readable for programs.
fn append(response: &mut Response, line: &str) {
    let before = match &response.body {
        ResponseBody::Empty => &[][..],
        ResponseBody::Bytes(text) if !text.starts_with(b"{") => text,
        _ => return,
    };
    response.body = ResponseBody::Bytes([before, line.as_bytes(), b"\n"].concat());
    response.headers.retain(|(name, _)| *name != CONTENT_TYPE);
    response.headers.push((CONTENT_TYPE, headers::TEXT.to_owned()));
}

pub(crate) fn unknown_path() -> Response {
    reply::with(reply::empty(404), REASON, UNKNOWN_PATH)
}

pub(crate) fn wrong_method(route: &Route) -> String {
    format!("this path accepts only {}", route.methods.join(" and "))
}

/// It depends only on the request, so that it does not show which users exist or what they may do.
pub(crate) fn unauthorized(needed: &[Permission], who: &Credentials) -> String {
    let needed = Vec::from_iter(needed.iter().map(|it| it.name())).join(" and ");
    let needed = if needed.is_empty() { "query or execute" } else { &needed };
    match who.is_anonymous() {
        true => format!("send the name and password of a user with the permission {needed}"),
        false => format!("wrong name or password, or the user lacks the permission {needed}"),
    }
}

/// The response to a body that is no valid list of statements. Often it is plain SQL.
pub(crate) fn bad_list(mut refusal: Response, body: &[u8]) -> Response {
    if !body.trim_ascii_start().starts_with(b"[") {
        refusal.headers.push((REASON, NOT_A_LIST.to_owned()));
    }
    refusal
}
