//! Clients read their own writes: a client writes through one node and reads its row through
//! another one with `min_index`. Reads of level `none` on one node may be old but never go back.

use super::{OwnRead, Worker};
use crate::client::{Outcome, rows};

pub fn run(worker: &mut Worker) {
    let (mut floor, mut index) = (0i64, None);
    worker.repeat(|worker, count| {
let seq = count as i64 + 1;
        // A write of unknown outcome may take effect late. It must not restore an old value.
        let body = format!(
            r#"[["INSERT INTO mine(client, v) VALUES(?,?) ON CONFLICT(client) DO UPDATE SET v = max(v, excluded.v)",{},{seq}]]"#,
            worker.number
        );
let answer = worker.write("own write", &body);
if answer.outcome == Outcome::Ok {
            floor = seq;
            index = answer.json["raft_index"].as_u64().or(index);
        }
        if let Some(index) = index {
            read(worker, Some(index), floor, seq);
        }
        read(worker, None, floor, seq);
    });
}

fn read(worker: &mut Worker, min_index: Option<u64>, floor: i64, ceiling: i64) {
    let node = worker.session.any_replica();
    let wipes = worker.session.context.wipes(node);
    let (kind, path) = match min_index {
        Some(index) => {
            ("own read, min_index", format!("/db/query?level=none&min_index={index}&timeout=3s"))
        }
        None => ("own read, none", "/db/query?level=none".to_owned()),
    };
    let body = format!(r#"[["SELECT v FROM mine WHERE client = ?",{}]]"#, worker.number);
    let Some(answer) = worker.read(kind, node, &path, &body) else { return };
    let value = rows(&answer.json).first().and_then(|row| row[0].as_i64()).unwrap_or(0);
    let (client, began_us) = (worker.number, answer.began_us);
    worker.history.own_reads.push(OwnRead {
        client,
        node,
        min_index,
        wipes,
        value,
        floor,
        ceiling,
        began_us,
    });
}
