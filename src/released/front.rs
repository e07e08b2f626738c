//! `Front` as released: it needs no description of the program.

use crate::build_info::PROGRAM;
use ferrolite_api::engine::{Handler, HeadView, HttpRequest, Responder, Response};
use ferrolite_api::front::{self, Api};

/// The HTTP API, as the handler of the engine.
pub struct Front(front::Front);

impl Front {
    pub fn new(api: Api) -> Front {
        Front(front::Front::new(api, &PROGRAM))
    }
}

impl Handler for Front {
    fn handle(&self, request: HttpRequest, responder: Responder) {
        self.0.handle(request, responder);
    }

    fn refuse_early(&self, head: &HeadView<'_>) -> Option<Response> {
        self.0.refuse_early(head)
    }

    fn body_bytes_max(&self, path: &str, others_max: u64) -> u64 {
        self.0.body_bytes_max(path, others_max)
    }
}
