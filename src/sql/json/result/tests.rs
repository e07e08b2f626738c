//! Tests of the JSON responses.

use super::*;
use ferrolite_base::command::{Value, ValueRef as V};

const ASSOCIATIVE: EncodeOptions = EncodeOptions { associative: true, ..PLAIN };
const TIMED: EncodeOptions = EncodeOptions { timings: true, ..PLAIN };
const PLAIN: EncodeOptions = EncodeOptions {
    associative: false,
    is_strict: true,
    timings: false,
    blob_array: false,
    exact: false,
    pretty: false,
    bytes_max: 1 << 20,
};

fn columns(of: &[(&str, &str)]) -> Vec<Column> {
    of.iter()
        .map(|(name, t)| Column { name: (*name).to_owned(), decl_type: (*t).to_owned() })
        .collect()
}

fn rows(encoder: &mut ResultEncoder, of: &[(&str, &str)], rows: &[&[V<'_>]]) {
    encoder.begin_rows(&columns(of));
    for row in rows {
        encoder.row(row).expect("capacity");
    }
    encoder.end_rows(0.5);
}

/// The response after one call of `feed`. Also checks that `pretty` only adds spaces and line ends.
fn response(options: EncodeOptions, feed: impl Fn(&mut ResultEncoder)) -> String {
    let encode = |options| {
        let mut encoder = ResultEncoder::new(options);
        feed(&mut encoder);
        String::from_utf8(encoder.finish(&ResponseTail::default())).expect("UTF-8")
    };
    let compact = encode(options);
    let pretty = encode(EncodeOptions { pretty: true, ..options });
    assert_eq!(pretty.as_bytes(), super::super::indent(compact.as_bytes()));
    serde_json::from_str::<serde_json::Value>(&compact).expect("valid JSON");
    compact
}

/// The JSON of one value.
fn value(options: EncodeOptions, decl_type: &str, value: V<'_>) -> String {
    let whole = response(options, |e| rows(e, &[("c", decl_type)], &[&[value]]));
    let (_, rest) = whole.split_once("\"values\":[[").expect("one row");
    rest.strip_suffix("]]}]}").expect("one value").to_owned()
}

#[test]
fn rows_are_arrays_by_default() {
    let of = [("id", "integer"), ("name", "text"), ("id", "")];
    let some = response(PLAIN, |e| {
        rows(e, &of, &[&[V::Integer(1), V::Text(b"a"), V::Null], &[V::Null; 3]])
    });
    assert_eq!(
        some,
        r#"{"results":[{"columns":["id","name","id"],"types":["integer","text",""],"values":[[1,"a",null],[null,null,null]]}]}"#
    );
    let none = response(PLAIN, |e| rows(e, &of, &[]));
    assert_eq!(
        none,
        r#"{"results":[{"columns":["id","name","id"],"types":["integer","text",""]}]}"#
    );
    assert_eq!(response(PLAIN, |e| rows(e, &[], &[])), r#"{"results":[{}]}"#, "no columns");
    assert_eq!(response(TIMED, |e| rows(e, &[], &[])), r#"{"results":[{"time":0.5}]}"#);
    let timed = response(TIMED, |e| rows(e, &of[..1], &[&[V::Integer(7)]]));
    assert_eq!(
        timed,
        r#"{"results":[{"columns":["id"],"types":["integer"],"values":[[7]],"time":0.5}]}"#
    );
    let timed = response(TIMED, |e| rows(e, &of[..1], &[]));
    assert_eq!(timed, r#"{"results":[{"columns":["id"],"types":["integer"],"time":0.5}]}"#);
}

#[test]
fn associative_rows_are_objects_with_sorted_members() {
    let of = [("z", "text"), ("a<", "integer"), ("z", "blob"), ("B", "")];
    let row: [V<'_>; 4] = [V::Text(b"1"), V::Integer(2), V::Blob(b"\xff"), V::Real(0.5)];
    let lenient = EncodeOptions { is_strict: false, ..ASSOCIATIVE };
    let some = response(lenient, |e| rows(e, &of, &[&row, &row]));
    assert_eq!(
        some,
        r#"{"results":[{"types":{"B":"real","a\u003c":"integer","z":"blob"},"rows":[{"B":0.5,"a\u003c":2,"z":"/w=="},{"B":0.5,"a\u003c":2,"z":"/w=="}]}]}"#
    );
    let none = response(ASSOCIATIVE, |e| rows(e, &of[..1], &[]));
    assert_eq!(none, r#"{"results":[{"types":{"z":"text"},"rows":[]}]}"#);
    assert_eq!(response(ASSOCIATIVE, |e| rows(e, &[], &[])), r#"{"results":[{"rows":[]}]}"#);
    let timed = EncodeOptions { timings: true, ..ASSOCIATIVE };
    assert_eq!(response(timed, |e| rows(e, &[], &[])), r#"{"results":[{"rows":[],"time":0.5}]}"#);
    let one = response(timed, |e| rows(e, &of[..1], &[&[V::Null]]));
    assert_eq!(one, r#"{"results":[{"types":{"z":"text"},"rows":[{"z":null}],"time":0.5}]}"#);
}

#[test]
fn the_result_of_a_write_has_no_zeros() {
    let write = |options, id, affected| response(options, |e| e.write(id, affected, 0.25));
    assert_eq!(write(PLAIN, 0, 0), r#"{"results":[{}]}"#);
    assert_eq!(
        write(PLAIN, i64::MIN, 0),
        r#"{"results":[{"last_insert_id":-9223372036854775808}]}"#
    );
    assert_eq!(write(PLAIN, 0, 3), r#"{"results":[{"rows_affected":3}]}"#);
    assert_eq!(write(TIMED, 0, 0), r#"{"results":[{"time":0.25}]}"#);
    assert_eq!(write(ASSOCIATIVE, 0, 0), r#"{"results":[{"rows":null}]}"#);
    let both = write(EncodeOptions { timings: true, ..ASSOCIATIVE }, 1, 1);
    assert_eq!(
        both,
        r#"{"results":[{"last_insert_id":1,"rows_affected":1,"time":0.25,"rows":null}]}"#
    );
}

#[test]
fn an_error_has_no_time_and_a_failed_associative_read_has_empty_rows() {
    let both = |e: &mut ResultEncoder| {
        e.error("no such table: <x>", true);
        e.error("no", false);
    };
    assert_eq!(
        response(TIMED, both),
        r#"{"results":[{"error":"no such table: \u003cx\u003e"},{"error":"no"}]}"#
    );
    assert_eq!(
        response(ASSOCIATIVE, both),
        r#"{"results":[{"rows":[],"error":"no such table: \u003cx\u003e"},{"error":"no"}]}"#
    );
}

#[test]
fn an_error_removes_the_rows_of_its_statement() {
    for options in [PLAIN, ASSOCIATIVE, TIMED] {
        let feed = |rows_before: usize| {
            move |e: &mut ResultEncoder| {
                e.write(1, 1, 0.5);
                e.begin_rows(&columns(&[("a", "text")]));
                for _ in 0..rows_before {
                    e.row(&[V::Text(b"{[\"")]).expect("capacity");
                }
                e.error("query timeout", true);
                rows(e, &[("b", "")], &[&[V::Integer(1)]]);
            }
        };
        let without = response(options, |e| {
            e.write(1, 1, 0.5);
            e.error("query timeout", true);
            rows(e, &[("b", "")], &[&[V::Integer(1)]]);
        });
        for rows_before in [0, 1, 2, 50] {
            assert_eq!(response(options, feed(rows_before)), without);
        }
    }
}

#[test]
fn a_column_without_a_declared_type_gets_the_type_of_the_first_row() {
    let of = [("i", ""), ("r", ""), ("t", ""), ("b", ""), ("n", ""), ("d", "foo")];
    let first: [V<'_>; 6] =
        [V::Integer(1), V::Real(1.0), V::Text(b"t"), V::Blob(b"b"), V::Null, V::Integer(1)];
    let second: [V<'_>; 6] = [V::Blob(b"\x00"); 6];
    assert_eq!(
        response(PLAIN, |e| rows(e, &of, &[&first, &second])),
        concat!(
            r#"{"results":[{"columns":["i","r","t","b","n","d"],"types":["integer","real","text","blob","","foo"],"#,
            r#""values":[[1,1,"t","Yg==",null,1],["AA==","AA==","AA==","AA==","AA==","AA=="]]}]}"#
        )
    );
}

#[test]
fn the_declared_type_decides_how_a_value_is_written() {
    for (decl_type, stored, shown) in [
        ("boolean", V::Integer(1), "true"),
        ("boolean", V::Integer(2), "2"),
        ("boolean", V::Integer(0), "false"),
        ("boolean", V::Integer(-1), "-1"),
        ("boolean", V::Text(b"yes"), "\"yes\""),
        ("boolean", V::Real(1.5), "1.5"),
        ("bool", V::Integer(1), "1"),
        ("boolean(1)", V::Integer(1), "1"),
        ("date", V::Integer(20200102), "20200102"),
        ("datetime", V::Text(b"2004-02-14 07:15:00"), "\"2004-02-14T07:15:00Z\""),
        ("timestamp", V::Text(b"<today>"), "\"\\u003ctoday\\u003e\""),
        ("timestamp", V::Text(b""), "\"\""),
        ("timestamp", V::Integer(i64::MAX), "9223372036854775807"),
        ("date", V::Real(1.5), "1.5"),
        ("date", V::Blob(b"2004-02-14"), "\"MjAwNC0wMi0xNA==\""),
        ("timestamptz", V::Text(b"2004-02-14"), "\"2004-02-14\""),
        ("time", V::Integer(1), "1"),
        ("blob", V::Text(b"fiona"), "\"fiona\""),
        ("blob", V::Blob(b"AB"), "\"QUI=\""),
        ("blob", V::Blob(b""), "\"\""),
        ("varchar(3)", V::Blob(b"\xff\x00"), "\"/wA=\""),
        ("real", V::Real(f64::INFINITY), "\"Infinity\""),
        ("", V::Real(f64::NEG_INFINITY), "\"-Infinity\""),
        ("integer", V::Null, "null"),
    ] {
        assert_eq!(value(PLAIN, decl_type, stored), shown, "{decl_type} {stored:?}");
    }
    let arrays = EncodeOptions { blob_array: true, ..PLAIN };
    assert_eq!(value(arrays, "blob", V::Blob(b"\xde\xad")), "[222,173]");
    assert_eq!(value(arrays, "blob", V::Blob(b"")), "[]");
    assert_eq!(value(arrays, "json", V::Blob(b"[]")), "[91,93]");
}

#[test]
fn a_result_above_the_limit_becomes_an_error_that_names_the_limit() {
    for pretty in [false, true] {
        let options = EncodeOptions { bytes_max: 1000, pretty, ..PLAIN };
        let mut encoder = ResultEncoder::new(options);
        rows(&mut encoder, &[("small", "")], &[&[V::Integer(1)]]);
        encoder.begin_rows(&columns(&[("large", "text"), ("never written", "text")]));
        let mut written = 0;
        while encoder.row(&[V::Text(&[b'x'; 90]), V::Null]).is_ok() {
            written += 1;
        }
        assert!((1..=10).contains(&written), "{written}");
        encoder.error("full", true);
        rows(&mut encoder, &[("next", "")], &[&[V::Integer(2)]]);
        let response = encoder.finish(&ResponseTail::default());
        let response: serde_json::Value = serde_json::from_slice(&response).expect("valid JSON");
        assert_eq!(response["results"][0]["columns"][0], "small");
        let error = response["results"][1]["error"].as_str().expect("an error");
        assert!(error.contains("1000 bytes"), "{error}");
        assert_eq!(response["results"][1].as_object().expect("an object").len(), 1);
        assert_eq!(response["results"][2]["columns"][0], "next");
    }
}

#[test]
fn a_huge_row_stops_at_the_value_that_exceeds_the_limit() {
    let mut encoder = ResultEncoder::new(EncodeOptions { bytes_max: 10_000, ..PLAIN });
    let of = vec![("c", "text"); 1000];
    encoder.begin_rows(&columns(&of));
    let values = vec![V::Text(&[1; 1000]); 1000];
    assert_eq!(encoder.row(&values), Err(SinkFull));
    assert!(
        encoder.len() < 30_000,
        "stopped after the value that passed the limit: {}",
        encoder.len()
    );
    encoder.error("", true);
}

#[test]
fn a_collected_result_is_written_like_a_streamed_one() {
    let collected = [
        StatementResult::Write { last_insert_id: 1, rows_affected: 1, time: 0.5 },
        StatementResult::Rows {
            columns: columns(&[("a", "")]),
            rows: vec![vec![Value::Text(b"x".to_vec())], vec![Value::Null]],
            time: 0.5,
        },
        StatementResult::Error { text: "no".to_owned(), is_read: false },
    ];
    let text = response(ASSOCIATIVE, |e| collected.iter().for_each(|r| e.push(r)));
    assert_eq!(
        text,
        r#"{"results":[{"last_insert_id":1,"rows_affected":1,"rows":null},{"types":{"a":"text"},"rows":[{"a":"x"},{"a":null}]},{"error":"no"}]}"#
    );
    let tiny = EncodeOptions { bytes_max: 150, ..PLAIN };
    let large = StatementResult::Rows {
        columns: columns(&[("a", "")]),
        rows: vec![vec![Value::Text(vec![b'x'; 200])]],
        time: 0.5,
    };
    assert!(response(tiny, |e| e.push(&large)).contains("result larger than 150 bytes"));
}

#[test]
fn rows_that_json_cannot_hold_become_an_error_that_says_whether_the_request_has_written() {
    let result = |of: &[(&str, &str)], rows: &[&[&[u8]]]| StatementResult::Rows {
        columns: columns(of),
        rows: rows
            .iter()
            .map(|it| it.iter().map(|it| Value::Text(it.to_vec())).collect())
            .collect(),
        time: 0.5,
    };
    let (twice, once) = ([("a", ""), ("a", "")], [("b<", "date")]);
    let large = "€".repeat(admission::LARGE_RESULT_BYTES / 2).into_bytes();
    let options = EncodeOptions { bytes_max: DEFAULT_RESULT_BYTES_MAX, ..ASSOCIATIVE };
    for has_written in [false, true] {
        let text = response(options, |e| {
            if has_written {
                e.after_write();
            }
            e.push(&result(&twice, &[&[b"1", b"2"]]));
            e.push(&result(&twice, &[]));
            e.push(&result(&once, &[&[b"good"], &[b"Jos\xe9"]]));
            e.push(&result(&once, &[&[&large[1..]]]));
            e.push(&result(&once, &[&[&large]]));
        });
        let response: serde_json::Value = serde_json::from_str(&text).expect("valid JSON");
        let (repeated, invalid) = (unfit_rows::repeated_name("a"), unfit_rows::invalid_text("b<"));
        for (at, error) in [&repeated, &repeated, &invalid, &invalid].into_iter().enumerate() {
            let error = if has_written { unfit_rows::after_write(error) } else { error.clone() };
            assert_eq!(response["results"][at], serde_json::json!({"rows": [], "error": error}));
        }
        let valid = response["results"][4]["rows"][0]["b<"].as_str().expect("a text");
        assert!(valid.as_bytes() == large);
    }
}

#[test]
fn the_response_ends_with_error_time_number_and_index() {
    let finish = |tail: ResponseTail<'_>| {
        let mut encoder = ResultEncoder::new(PLAIN);
        encoder.write(0, 0, 0.0);
        String::from_utf8(encoder.finish(&tail)).expect("UTF-8")
    };
    assert_eq!(finish(ResponseTail::default()), r#"{"results":[{}]}"#);
    let time_and_index =
        ResponseTail { time: Some(2.26e-7), raft_index: 9, ..ResponseTail::default() };
    assert_eq!(finish(time_and_index), r#"{"results":[{}],"time":2.26e-7,"raft_index":9}"#);
    let failed =
        ResponseTail { error: Some("not leader"), time: Some(0.5), ..ResponseTail::default() };
    assert_eq!(finish(failed), r#"{"results":[{}],"error":"not leader","time":0.5}"#);
    let queued =
        ResponseTail { sequence_number: Some(1653314298877648934), ..ResponseTail::default() };
    let queued = ResultEncoder::new(PLAIN).finish(&queued);
    assert_eq!(queued, br#"{"results":[],"sequence_number":1653314298877648934}"#);
    let pretty = ResultEncoder::new(EncodeOptions { pretty: true, ..PLAIN });
    assert_eq!(pretty.finish(&ResponseTail::default()), b"{\n    \"results\": []\n}");
    assert_eq!(response(PLAIN, |_| ()), r#"{"results":[]}"#);
}

#[test]
fn pretty_responses_are_indented_by_four_spaces() {
    let mut encoder = ResultEncoder::new(EncodeOptions { pretty: true, ..PLAIN });
    rows(
        &mut encoder,
        &[("id", "integer"), ("name", "text")],
        &[&[V::Integer(1), V::Text(b"fiona")]],
    );
    let expected = r#"{
    "results": [
        {
            "columns": [
                "id",
                "name"
            ],
            "types": [
                "integer",
                "text"
            ],
            "values": [
                [
                    1,
                    "fiona"
                ]
            ]
        }
    ]
}"#;
    assert_eq!(
        String::from_utf8(encoder.finish(&ResponseTail::default())).expect("UTF-8"),
        expected
    );
}
