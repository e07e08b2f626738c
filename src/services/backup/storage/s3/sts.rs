//! Gets the temporary keys of a role from the AWS Security Token Service.

use super::super::Error;
use super::super::web::{self, Clients, clock_error_s, encode, left, now_s};
use super::environment::Section;
use super::keys::Keys;
use super::refusal::ErrorResponse;
use super::sign::{self, Unsigned, split_url};
use ferrolite_transport::client::Answer;
use std::time::Instant;

/// What entitles this node to a role.
pub enum SourceIdentity {
    WebIdentity(String),
    Keys(Keys),
}

pub struct Sts<'a> {
    pub clients: &'a Clients,
    pub endpoint: String,
    pub region: &'a str,
    pub until: Instant,
}

impl Sts<'_> {
    /// `options`: named as in a profile.
    pub fn assume(
        &self,
        role: &str,
        options: &Section,
        identity: &SourceIdentity,
    ) -> Result<Keys, Error> {
        let body = form(role, options, identity);
        let mut retries = self.clients.retries(self.until);
        let mut clock_s = 0;
        loop {
            let response = self.send(&body, identity, now_s() + clock_s)?;
            let status = response.status();
            let error_s = clock_error_s(&response, clock_s);
            let refusal = match Keys::read(response)? {
                (Some(keys), _) => return Ok(keys),
                (None, text) => ErrorResponse::of(status, &text),
            };
            clock_s += error_s.unwrap_or(0);
            if !((error_s.is_some() || refusal.needs_retry()) && retries.wait()) {
                let text = format!("cannot assume role {role}: {refusal}");
                return Err(Error::new(refusal.kind(), text));
            }
        }
    }

    fn send(&self, body: &str, identity: &SourceIdentity, time_s: i64) -> Result<Answer, Error> {
        let (scheme, host, path) = split_url(&self.endpoint);
        let path = if path.is_empty() { "/" } else { path };
        let body = body.as_bytes();
        let mut headers =
            vec![("content-type".to_owned(), "application/x-www-form-urlencoded".to_owned())];
        if let SourceIdentity::Keys(keys) = identity {
            let unsigned = Unsigned { service: "sts", method: "POST", host, path, query: "", body };
            sign::sign(&unsigned, &mut headers, keys, self.region, time_s)?;
        }
        let request = self.clients.usual.post(&format!("{scheme}://{host}{path}"));
        let request = headers.iter().fold(request, |it, (name, value)| it.header(name, value));
        request.body(body).repeatable().timeout(left(self.until)).send().map_err(web::failure)
    }
}

fn form(role: &str, options: &Section, identity: &SourceIdentity) -> String {
    let option = |key: &str| options.get(key).map(String::as_str);
    let (action, evidence) = match identity {
        SourceIdentity::WebIdentity(token) => {
            ("AssumeRoleWithWebIdentity", ("WebIdentityToken", Some(token.as_str())))
        }
        SourceIdentity::Keys(_) => ("AssumeRole", ("ExternalId", option("external_id"))),
    };
    let fields = [
        ("RoleArn", Some(role)),
        ("RoleSessionName", option("role_session_name").or(Some("ferrolite"))),
        ("DurationSeconds", option("duration_seconds")),
        evidence,
    ];
    let field = |(name, value): (&str, Option<&str>)| Some(format!("&{name}={}", encode(value?)));
    let fields: String = fields.into_iter().filter_map(field).collect();
    format!("Action={action}&Version=2011-06-15{fields}")
}
