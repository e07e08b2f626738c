//! Recognition, and damaged dumps. `tests/cli/shell/dumps.rs` imports dumps into real nodes.

mod meanings;
mod rows;
mod scripts;

use super::engine::{Engine, Recognised, recognise};
use super::first_pass::scan;
use super::reader::Reader;
use super::schema::Table;
use crate::fuzz_file;
use crate::rng::Rng;
use std::io::{self, Read};

const SAMPLES: [&[u8]; 4] = [
    include_bytes!("../../../../tests/inputs/postgres-dump.sql"),
    include_bytes!("../../../../tests/inputs/postgres-schema.sql"),
    include_bytes!("../../../../tests/inputs/mysql-dump.sql"),
    include_bytes!("../../../../tests/inputs/mysql-schema.sql"),
];

#[test]
fn only_dumps_are_recognised() {
    let (postgres, mysql) = (Recognised::Dump(Engine::Postgres), Recognised::Dump(Engine::Mysql));
    let sqlite = Some(Recognised::Sqlite);
    for (start, expected) in [
        ("\u{feff}--\r\n-- PostgreSQL database dump\r\n", Some(postgres)),
        ("SET session_replication_role = replica;", Some(postgres)),
        ("COPY public.t (a) FROM stdin;\n", Some(postgres)),
        ("mysqldump: [Warning] Using a password\n-- MySQL dump 10.13", Some(mysql)),
        ("/*!40101 SET @saved_cs_client = 1 */;", Some(mysql)),
        ("INSERT INTO `t` VALUES (1,'a'),(2,'it\\'s');", Some(mysql)),
        ("INSERT INTO `t` VALUES (1,'a');", Some(Recognised::Portable(Engine::Mysql))),
        ("INSERT INTO `t` VALUES (1,'C:\\temp');", sqlite),
        ("# Sequel Ace\n/*\n Navicat\n*/\nSET NAMES utf8mb4;", Some(mysql)),
        ("DROP TABLE IF EXISTS `t`;\nCREATE TABLE `t` (a int) ENGINE=InnoDB;", Some(mysql)),
        ("INSERT INTO `t` VALUES (0x4142);", Some(mysql)),
        ("DROP TABLE IF EXISTS `t`;\nCREATE TABLE `t` (a int);", sqlite),
        ("PGDMP\u{1}", Some(Recognised::Archive)),
        ("-- converted from a MySQL dump 10.13\nCREATE TABLE `t`(a);", sqlite),
        ("CREATE TABLE t(a);\n-- PostgreSQL database dump\n", sqlite),
        ("SET,COPY\n1,2\n", None),
        ("", None),
    ] {
        let found = recognise(start.as_bytes(), false).expect("it is in memory");
        assert_eq!(found.map(|it| it.0), expected, "{start}");
    }
}

/// The rows that the first pass finds, or its error.
fn rows(engine: Engine, dump: impl Read) -> Result<u64, String> {
    let mut reader = Reader::new(Box::new(dump), engine, None).expect("it is in memory");
    let found = scan(engine, &mut reader, &mut || Ok(())).map_err(|error| error.text)?;
    let rows = |table: &Table| table.fault.clone().map_or(Ok(table.rows), |it| Err(it.text));
    found.schema.tables.iter().map(rows).sum()
}

#[test]
fn a_dump_that_ends_within_its_rows_is_refused() {
    for (engine, rows_part) in [
        (Engine::Postgres, "COPY t (a, b) FROM stdin;\n1\ta\\nb\n2\t\\N\n\\."),
        (
            Engine::Postgres,
            "INSERT INTO t VALUES (1, 'a''b'), (-2.5e+3, NULL) ON CONFLICT DO NOTHING;",
        ),
        (Engine::Mysql, "INSERT INTO `t` VALUES (1,_binary 'a\\'b'),(NULL,0x00FF);"),
    ] {
        let dump = format!("\n{rows_part}");
        assert_eq!(rows(engine, dump.as_bytes()), Ok(2));
        for end in 2..dump.len() {
            assert!(rows(engine, &dump.as_bytes()[..end]).is_err(), "{}", &dump[..end]);
        }
    }
}

#[test]
fn the_last_semicolon_may_be_missing() {
    let script = "CREATE TABLE t (a int);\nINSERT INTO t VALUES (1),(2)";
    let read =
        |header: &str, end: &str| rows(Engine::Mysql, [header, script, end].concat().as_bytes());
    for end in ["\r\n", ";\nUNLOCK TABLES", ";COMMIT", ";/*!40101 SET a=1 */\n"] {
        assert_eq!(read("", end), Ok(2), "{end}");
    }
    for (begin, end) in
        [("START TRANSACTION;", ";COMMIT"), ("LOCK TABLES t WRITE;", ";UNLOCK TABLES")]
    {
        assert_eq!((read(begin, "").ok(), read(begin, end)), (None, Ok(2)), "{begin}");
    }
    let header = "-- MySQL dump 10.13\n";
    assert_eq!(read(header, "\n-- Dump completed"), Ok(2));
    let cuts = [
        "",
        ",\n",
        ",(3\n",
        ";INS",
        ";INSERT INTO t\n",
        ";CREATE TABLE u (a int\n",
        ";/*!40101 SET a",
    ];
    for (header, end) in
        cuts.map(|end| ("", end)).into_iter().chain([(header, ""), (header, ";UNLOCK TAB")])
    {
        assert!(read(header, end).is_err_and(|text| text.contains("cut off")), "{end}");
    }
}

#[test]
fn a_dump_that_ends_between_two_statements_is_refused() {
    let (header, trailer) =
        ("-- PostgreSQL database dump\n", "-- PostgreSQL database dump complete\n");
    let cluster = format!("-- PostgreSQL database cluster dump\n{header}{trailer}");
    for (engine, begin, end) in [
        (Engine::Postgres, header, trailer),
        (Engine::Postgres, &cluster, "-- PostgreSQL database cluster dump complete\n"),
        (Engine::Postgres, "BEGIN;\n", "COMMIT;\n"),
        (Engine::Mysql, "-- MariaDB dump 10.19\n", "-- Dump completed\n"),
        (Engine::Mysql, "LOCK TABLES t WRITE;\n", "UNLOCK TABLES;\n"),
        (
            Engine::Mysql,
            "/*!40111 SET @OLD_SQL_NOTES=@@SQL_NOTES, SQL_NOTES=0 */;\n",
            "/*!40111 SET SQL_NOTES=@OLD_SQL_NOTES */;\n",
        ),
    ] {
        let cut = format!("{begin}INSERT INTO t VALUES (1);\n");
        assert!(rows(engine, cut.as_bytes()).is_err_and(|it| it.contains("cut off")), "{cut}");
        assert_eq!(rows(engine, format!("{cut}{end}").as_bytes()), Ok(1), "{cut}");
    }
}

#[test]
fn values_that_only_the_server_could_complete_are_counted_for_a_note() {
    for (engine, declared, values, expected) in [
        (Engine::Mysql, "year", "(1999), ('2024'), (0000)", 0),
        (Engine::Mysql, "year", "(99), ('0'), (1999)", 2),
        (Engine::Postgres, "timestamptz", "('2024-01-05 10:00:00+00'), ('2024-01-05T10:00Z')", 0),
        (Engine::Postgres, "timestamptz", "('2024-01-05 10:00:00'), ('2024-01-05')", 2),
        (Engine::Postgres, "timestamp", "('2024-01-05 10:00:00')", 0),
    ] {
        let dump = format!("CREATE TABLE t (a {declared});\nINSERT INTO t VALUES {values};\n");
        let mut reader = Reader::new(Box::new(dump.as_bytes()), engine, None).unwrap();
        let found = scan(engine, &mut reader, &mut || Ok(())).unwrap();
        assert_eq!(found.schema.tables[0].columns[0].seen.unconverted.count, expected, "{dump}");
    }
}

#[test]
fn sql_behind_a_command_of_psql_is_not_passed_over_in_silence() {
    let is_reported = |dump: &str| {
        let mut reader = Reader::new(Box::new(dump.as_bytes()), Engine::Postgres, None).unwrap();
        reader.item().unwrap().is_some()
    };
    assert!(is_reported("\\echo a \\\\ INSERT INTO t VALUES (1);\n"));
    assert!(!is_reported("\\echo a\n"));
}

#[test]
fn a_comment_ends_with_its_line() {
    let dump = "-- a\rINSERT INTO t VALUES (1); -- b\rINSERT INTO t VALUES (2);\n";
    assert_eq!(rows(Engine::Postgres, dump.as_bytes()), Ok(2));
}

#[test]
fn the_first_pass_refuses_rows_that_the_second_could_not_write() {
    for (dump, expected) in [
        ("INSERT INTO t VALUES (1);\nINSERT INTO t (id) VALUES (2);", "public.t has no column id"),
        (
            "INSERT INTO t VALUES (1);\nINSERT INTO t VALUES (DEFAULT);",
            "a row of public.t has no value",
        ),
    ] {
        assert_eq!(rows(Engine::Postgres, dump.as_bytes()), Err(expected.to_owned()));
    }
}

#[test]
fn tokens_may_straddle_the_pieces_in_which_a_dump_is_read() {
    for sample in SAMPLES {
        let Ok(Some((Recognised::Dump(engine), _))) = recognise(sample, false) else {
            panic!("it is a dump")
        };
        let expected = rows(engine, sample).expect("it is valid");
        for before_border in (0..sample.len() as u64).step_by(41) {
            let padding = b"/*".chain(io::repeat(b' ').take((64 << 10) - 4 - before_border));
            assert_eq!(rows(engine, padding.chain(&b"*/"[..]).chain(sample)), Ok(expected));
        }
    }
}

#[test]
fn a_value_or_a_row_past_the_limits_is_refused() {
    let value = b"INSERT INTO t VALUES ('".chain(io::repeat(b'a'));
    let fields =
        b"COPY t FROM stdin;\n".chain(io::repeat(b'\t').take(20_000)).chain(&b"\n\\.\n"[..]);
    for error in [rows(Engine::Mysql, value), rows(Engine::Postgres, fields)] {
        assert!(error.expect_err("it is too large").contains("exceeds the limit"));
    }
}

#[test]
fn both_passes_agree_on_damaged_dumps() {
    let mut rng = Rng::new(1);
    for round in 0..2000 {
        let mut dump = SAMPLES[round % SAMPLES.len()].to_vec();
        for _ in 0..=rng.index(3) {
            let (from, to, count) =
                (rng.index(dump.len() - 20), 40 + rng.index(dump.len() - 60), rng.index(20));
            let piece = dump[from..from + rng.index(20)].to_vec();
            dump.splice(to..to + count, piece);
        }
        fuzz_file(&dump);
    }
}
