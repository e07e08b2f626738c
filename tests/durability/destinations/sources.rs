//! How commands and nodes are told of a destination, and where a restore may write.

use crate::support::destinations::{COUNT, Site, back_up, continuous, periodic};
use serde_json::json;

#[test]
fn an_empty_variable_in_a_path_is_an_error() {
    for keys in [periodic(), continuous()] {
        let mut site = Site::new(&keys);
        site.environment.push(("TENANT".into(), String::new()));
        let check = ["check", "-auto-backup", "backup.json", "node"];
        site.destination["sub"]["dir"] = json!(site.path("nas/${TENANT}"));
        site.configure(&keys);
        let error = "the variable TENANT in \"dir\" is not set or empty";
        assert!(site.run(&check).expect_err("an error").contains(error));
        assert!(site.restore(&[]).expect_err("an error").contains(error));
        site.refuses_to_rebuild("other", error);

        site.destination["sub"]["dir"] = json!(site.path("nas/${TENANT:?name the tenant}"));
        site.configure(&keys);
        let error = "TENANT is required, but is not set or empty: name the tenant";
        assert!(site.run(&check).expect_err("an error").contains(error));
        assert!(site.restore(&[]).expect_err("an error").contains(error));
        site.refuses_to_rebuild("other", error);
        site.environment.push(("TENANT".into(), "shop".into()));
        back_up(&site.launch("node").start(), 1);
        assert!(site.path("nas/shop/db").exists());
    }
}

#[test]
fn a_restore_fills_a_new_volume_and_no_other_directory() {
    let site = Site::new(&continuous());
    back_up(&site.launch("node").start(), 2);
    std::fs::create_dir_all(site.path("volume/lost+found")).expect("a directory");
    let restore = || site.run(&["restore", "backup.json", "volume"]);
    restore().expect("it counts as empty");
    assert!(restore().expect_err("it holds a node").contains("is not empty"));
    assert!(site.path("volume/lost+found").exists());
    assert_eq!(site.launch_with("volume", &[]).start().number(COUNT), 2);
}

#[test]
fn a_configuration_file_needs_no_suffix() {
    for keys in [periodic(), continuous()] {
        let site = Site::new(&keys);
        back_up(&site.launch("node").start(), 2);
        std::fs::rename(site.path("backup.json"), site.path("secret")).expect("it is there");
        site.run(&["backups", "secret"]).expect("a list");
        site.run(&["verify", "secret"]).expect("good backups");
        site.run(&["restore", "secret", "new"]).expect("a restore");
        assert_eq!(site.launch_with("new", &[]).start().number(COUNT), 2);
    }
}
