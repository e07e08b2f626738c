//! The released items of `ferrolite-api`.

pub mod http {
    pub use crate::json;
    pub use crate::released::front::Front;
    pub use ferrolite_api::fuzz_hrana;
    pub mod engine {
        pub use ferrolite_api::engine::{
            Bell, Body, CounterValues, Deadlines, Encrypt, Engine, EngineConfig, Feed, FeedStep,
            Handler, HeadView, Headers, HttpRequest, Responder, Response, ResponseBody, StreamFn,
            fuzz_head, fuzz_stream, fuzz_websocket,
        };
        pub mod config {
            pub use ferrolite_api::engine::config::{
                ANSWER_COPY_BYTES_MAX, BODY_MEMORY_BYTES_MAX, BUFFERS_BYTES_MAX, CHUNK_BYTES_MAX,
                CHUNK_EXTENSION_BYTES_MAX, CounterValues, Counters, DESCRIPTORS_RESERVED,
                DISK_FREE_BYTES_MIN, DISK_WRITERS_MAX, Deadlines, EngineConfig, HANDSHAKES_MAX,
                HEAD_BYTES_MAX, HEADERS_MAX, LINGER_BYTES_MAX, REFUSALS_MAX, SCRATCH_BYTES_MAX,
                TRAILER_BYTES_MAX, WORKER_STACK_BYTES,
            };
            pub use ferrolite_api::engine::config::{
                DISK_LOOK_BYTES, TURN_READS_MAX, TURN_REQUESTS_MAX,
            };
        }
        pub mod fuzz {
            pub use ferrolite_api::engine::fuzz::{Decoded, decode_pieces, fuzz_head, fuzz_stream};
        }
    }
    pub mod front {
        pub use crate::released::front::Front;
        pub use ferrolite_api::front::{Api, ApiCall};
    }
    pub mod headers {
        pub use ferrolite_api::headers::{
            CACHE_CONTROL, CONTENT_TYPE, CONTENT_TYPE_OPTIONS, CommonHeaders, EVENTS, HTML, JSON,
            LOCATION, OCTET_STREAM, REASON, RETRY_AFTER, SERVED_BY, SQL, TEXT,
        };
    }
    pub mod https {
        pub use ferrolite_api::https::Https;
    }
    pub mod params {
        pub use ferrolite_api::params::{Flag, ParamError, Params, decode_path};
    }
    pub mod reply {
        pub use ferrolite_api::reply::{ApiReply, body, empty, json, text_error, with};
    }
    pub mod router {
        pub use ferrolite_api::router::{
            ENDPOINTS, Match, OTHER, ReleasedRoute as Route, released_find as find, takes_database,
        };
    }
    pub mod statements {
        pub use ferrolite_api::statements::{
            BodyError, ITEMS_MAX, parse_statements, plain_statement,
        };
    }
}
