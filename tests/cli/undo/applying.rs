//! `-apply`: the right cluster, the writes that the archive lacks, and Ctrl-C.

use crate::support::group::cluster_id;
use crate::support::undo::{ORDERS, Outcome, Shop, command, shop_with_orders};
use crate::support::{Client, Node, TempDir};
use serde_json::json;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

/// Runs undo through a proxy, which calls `meanwhile` before it passes on a request for this route.
fn intercept(
    shop: &Shop,
    words: &[&str],
    route: &str,
    mut meanwhile: impl FnMut(u32) + Send,
) -> Outcome {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, port) = (listener.local_addr().unwrap().to_string(), shop.node.port());
    let child = command(&shop.dir, &[&["undo", "-apply", &url], words].concat()).spawn().unwrap();
    let pid = child.id();
    let proxy = move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let head = Vec::from_iter(
                stream.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()),
            );
            let Some(path) = head.first().and_then(|it| it.split(' ').nth(1)) else { return };
            let length = head
                .iter()
                .find_map(|it| it.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
            let body = std::io::read_to_string(stream.by_ref().take(length.unwrap_or(0))).unwrap();
            if path.starts_with(route) {
                meanwhile(pid);
            }
            let mut node = Client::new(port).with_timeout(super::LIMIT);
            let reply =
                if head[0].starts_with("GET") { node.get(path) } else { node.post(path, &body) }
                    .unwrap();
            let (status, text) = (reply.status, reply.text());
            let _ = write!(
                stream.get_mut(),
                "HTTP/1.1 {status} OK\r\nContent-Length: {}\r\n\r\n{text}",
                text.len()
            );
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(proxy);
        let outcome = Outcome::of(child);
        drop(TcpStream::connect(&url));
        outcome
    })
}

#[test]
fn writes_just_before_the_script_are_named_and_counted() {
    let shop = shop_with_orders();
    let index = shop.write(&["UPDATE orders SET state = 'void'; DELETE FROM items"]);
    let outcome = intercept(&shop, &["-renumber", &shop.source, &index], "/db/load", |_| {
        shop.write(&[
            "UPDATE orders SET state = 'void' WHERE id = 2; INSERT INTO items(o) VALUES(3)",
        ]);
    });
    assert!(
        outcome.status == 1 && outcome.errors.ends_with("writes:\n  orders: the row with id = 2\n"),
        "{outcome:?}"
    );
    assert!(
        outcome.errors.contains("has done this") && outcome.errors.contains("(1 renumbered"),
        "{outcome:?}"
    );
}

#[test]
fn a_key_that_passes_to_another_row_just_before_the_script_is_a_conflict() {
    let shop = shop_with_orders();
    let index = shop.write(&["UPDATE orders SET state = NULL"]);
    let outcome = intercept(&shop, &[&shop.source, &index], "/db/load", |_| {
        shop.write(&[
            "DELETE FROM orders WHERE id = 3; INSERT INTO orders(code) VALUES('stranger')",
        ]);
    });
    assert!(outcome.status == 1 && outcome.errors.contains("its key was reused"), "{outcome:?}");
    assert_eq!(shop.node.number("SELECT count(state) FROM orders"), 0);
}

#[test]
fn rows_whose_other_columns_change_all_the_time_are_restored() {
    let shop = shop_with_orders();
    let index = shop.write(&["UPDATE orders SET state = NULL; DELETE FROM items"]);
    let outcome = intercept(&shop, &[&shop.source, &index], "/db/load", |_| {
        shop.write(&["UPDATE orders SET note = note + 1"]);
    });
    assert!(outcome.status == 0 && outcome.errors.contains("made again"), "{outcome:?}");
    assert_eq!(
        shop.texts("SELECT state, note FROM orders"),
        r#"[["paid",2],["open",2],["open",2]]"#
    );
    assert_eq!(shop.node.number("SELECT count(*) FROM items"), 3);
}

#[test]
fn an_equal_row_of_the_last_moment_is_a_new_one_and_a_rival_undo_is_named() {
    for (is_rival, count) in [(false, 4), (true, 6)] {
        let shop = shop_with_orders();
        let index = shop.write(&["DELETE FROM items"]);
        let outcome =
            intercept(
                &shop,
                &["-renumber", &shop.source, &index],
                "/db/load",
                |_| match is_rival {
                    true => shop.assert_undone(&index, &[]),
                    false => drop(shop.write(&["INSERT INTO items(o, what) VALUES(1, 'tea')"])),
                },
            );
        assert_eq!(outcome.status, i32::from(is_rival), "{outcome:?}");
        assert_eq!(shop.node.number("SELECT count(*) FROM items"), count);
    }
}

#[test]
fn ctrl_c_says_what_became_of_the_script() {
    for route in ["/status", "/db/load"] {
        let shop = shop_with_orders();
        let index = shop.write(&["DELETE FROM items"]);
        let outcome = intercept(&shop, &[&shop.source, &index], route, |pid| {
            // SAFETY: it only sends a signal, to a child that has not been waited for.
            unsafe { libc::kill(pid as i32, libc::SIGINT) };
        });
        let is_applied = shop.node.number("SELECT count(*) FROM items") > 0;
        assert!(
            outcome.errors.contains(if is_applied { "as entry" } else { "Nothing was changed" }),
            "{outcome:?}"
        );
        assert!(is_applied || route == "/status");
    }
}

#[test]
fn a_copy_of_the_cluster_needs_by_values_and_an_unrelated_one_other_cluster_too() {
    let (shop, other) = (shop_with_orders(), shop_with_orders());
    let [_, index] = [&other, &shop].map(|it| it.write(&["DELETE FROM items"]));
    let refused = shop.script(&index, &["-apply", &other.url()]);
    assert!(refused.status == 1 && refused.errors.contains("add -other-cluster"), "{refused:?}");
    assert_eq!(other.node.number("SELECT count(*) FROM items"), 0);
    let dir = shop.dir.path().join("restored");
    assert_eq!(shop.run(&["restore", &shop.source, dir.to_str().unwrap()], "").status, 0);
    for (node, flags) in [(&other.node, &["-other-cluster"][..]), (&Node::start(&dir, &[]), &[])] {
        let url = format!("127.0.0.1:{}", node.port());
        let refused = shop.script(&index, &[flags, &["-apply", &url]].concat());
        assert!(
            refused.status == 1 && refused.errors.contains("-by-values goes on"),
            "{refused:?}"
        );
        assert_eq!(node.number("SELECT count(*) FROM items"), 0);
        let outcome = shop.script(&index, &[flags, &["-by-values", "-apply", &url]].concat());
        assert_eq!(outcome.status, 0, "{outcome:?}");
        assert_eq!(node.number("SELECT count(*) FROM items"), 3);
    }
}

#[test]
fn an_entry_from_before_a_restore_needs_the_id_of_the_earlier_cluster() {
    let mut shop = shop_with_orders();
    let index = shop.write(&["DELETE FROM items"]);
    shop.back_up();
    let earlier = cluster_id(&shop.node);
    shop.node.terminate();
    let dir = shop.dir.path().join("restored");
    assert_eq!(shop.run(&["restore", &shop.source, dir.to_str().unwrap()], "").status, 0);
    shop.node = Node::start(&dir, &["-auto-backup", &shop.source]);

    let refused = shop.undo(&index, &["-by-values"]);
    let names = |it: &str| refused.errors.contains(it);
    assert!(refused.status == 1 && names("with -cluster ID") && names(&earlier), "{refused:?}");
    assert!(!names("-to-index"), "{refused:?}");
    shop.assert_undone(&index, &["-by-values", "-cluster", &earlier]);
    assert_eq!(shop.node.number("SELECT count(*) FROM items"), 3);
}

#[test]
fn without_the_permissions_backup_and_status_it_waits_for_the_archive() {
    let dir = TempDir::new("undo");
    let file = |name: &str, content: serde_json::Value| {
        let path = dir.path().join(name);
        std::fs::write(&path, content.to_string()).unwrap();
        path.display().to_string()
    };
    let users =
        file("users", json!([{"username": "*", "perms": ["ready", "execute", "query", "load"]}]));
    let sub = json!({"dir": dir.path().join("backups")});
    let source = file(
        "backup.json",
        json!({"version": 1, "type": "file", "continuous": true, "lag": "1s", "sub": sub}),
    );
    let other = Node::start(&dir.path().join("other"), &["-auth", &users]);
    let node = Node::start(&dir.path().join("data"), &["-auth", &users, "-auto-backup", &source]);
    let shop = Shop { node, source, dir };
    crate::support::poll("a backup", super::LIMIT, || {
        (shop.run(&["log", &shop.source], "").status == 0).then_some(())
    });
    shop.write(&ORDERS);
    let index = shop.write(&["UPDATE orders SET state = 'paid'"]);
    shop.write(&["UPDATE orders SET state = 'paid' WHERE id = 2"]);
    // The archive cannot show that a cluster with a longer log is another one.
    (0..30).for_each(|_| drop(crate::support::undo::post(&other, "/db/load", "SELECT 1")));
    assert_eq!(other.client().get("/status?key=store").unwrap().status, 401);
    for (node, reason) in [(&shop.node, "id = 2 was written again"), (&other, "add -other-cluster")]
    {
        let outcome = shop.run(
            &["undo", "-apply", &format!("127.0.0.1:{}", node.port()), &shop.source, &index],
            "",
        );
        assert!(outcome.status == 1 && outcome.errors.contains(reason), "{outcome:?}");
    }
    drop(other);
}
