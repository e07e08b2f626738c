//! The public port: the API, HTTPS, and clients that misbehave.

mod api;
mod console;
mod dry_run;
mod fates;
mod forwarding;
mod hazards;
mod https;
mod ignored;
mod import;
mod limits;
mod proxies;
mod strict;
mod values;
