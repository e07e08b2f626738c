//! What the table of commands yields: help, "did you mean", the man page and completions.

use ferrolite_base::config::flags::{FLAGS, Flag};
use std::os::unix::process::CommandExt;
use std::process::Command;

const BINARY: &str = env!("CARGO_BIN_EXE_ferrolite");

/// The exit status, stdout and stderr.
fn run_as(name: &str, line: &str) -> (i32, String, String) {
    let done = Command::new(BINARY).arg0(name).args(line.split(' ')).output().expect("it starts");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    (done.status.code().expect("no signal ended it"), text(done.stdout), text(done.stderr))
}

fn printed(line: &str) -> String {
    let (status, out, errors) = run_as("ferrolite", line);
    assert_eq!((status, errors.as_str()), (0, ""), "{line}");
    out
}

fn commands() -> Vec<String> {
    let overview = printed("help");
    let rows = overview.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let names: Vec<String> = rows.filter(|name| !name.is_empty()).map(str::to_owned).collect();
    assert!(names.len() >= 15, "{overview}");
    names
}

#[test]
fn every_command_has_a_help_that_fits_a_terminal_and_a_section_in_the_man_page() {
    let page = printed("help -man").replace("\\-", "-").replace("\\&", "");
    for name in commands() {
        let help = printed(&format!("help {name}"));
        assert_eq!(help, printed(&format!("{name} -h")));
        assert!(help.contains(&format!("\nUsage: ferrolite {name}")), "{help}");
        assert!(page.contains(&format!("\n.SH FERROLITE {}\n", name.to_uppercase())), "{name}");
        for line in help.lines() {
            assert!(line.chars().count() <= 80 && !line.ends_with(' '), "{name}: {line:?}");
            if let Some(flag) = line.strip_prefix("  -").and_then(|it| it.split("  ").next()) {
                assert!(page.contains(&format!("\\fB-{flag}\\fR")), "{name} -{flag}");
            }
        }
    }
}

#[test]
fn the_help_of_serve_opens_with_examples_and_the_common_flags() {
    let help = printed("serve -h");
    let (opening, _) = help.split_once("\nGeneral:\n").expect("the first subject");
    let (examples, common) = opening.split_once("\nCommon flags:\n").expect("a heading");
    assert!(examples.contains("\n  ferrolite serve data\n"), "{examples}");
    assert!(common.contains("\n  -join ") && common.matches("\n  -").count() < 15, "{common}");
    let (active, ignored): (Vec<&Flag>, _) = FLAGS.iter().partition(|flag| flag.has_effect());
    assert_eq!(help.matches("\n  -").count(), active.len());
    let (_, end) = help.split_once("but have no effect:").expect("the last paragraph");
    let names = ignored.iter().map(|flag| format!("-{}", flag.name));
    assert_eq!(Vec::from_iter(end.split_whitespace()), Vec::from_iter(names));
    assert!(help.contains(" 64MiB.") && help.contains(" 24h."), "{help}");
}

#[test]
fn a_typo_gets_a_suggestion() {
    for (line, meant) in [
        ("shel", "'ferrolite shell'"),
        ("sevre data", "'ferrolite serve'"),
        ("start data", "'ferrolite serve'"),
        ("backup x", "'ferrolite backups'"),
        ("serve -http-address x d", "-http-addr"),
        ("serve --node_id=1 d", "-node-id"),
        ("serve -bootstrap 3 d", "-bootstrap-expect"),
        ("check -jsno d", "-json"),
        ("restore -to-tim x a b", "-to-time"),
        ("recover d -dryrun", "-dry-run"),
        ("import -form newest a b", "-from"),
        ("bench -conections 1", "-connections"),
        ("shell --hots a", "-host"),
    ] {
        let (status, out, errors) = run_as("ferrolite", line);
        assert_eq!((status, out.as_str()), (2, ""), "{line}");
        assert!(errors.contains(&format!("\nDid you mean {meant}?\n")), "{line}: {errors}");
    }
    assert!(!run_as("ferrolite", "serve -xyz d").2.contains("Did you mean"));
    assert!(run_as("ferrolite", "help restor").2.ends_with("mean 'ferrolite help restore'?\n"));
}

#[test]
fn other_mistakes_say_what_is_expected() {
    for (line, error) in [
        ("serve -disk-min-free 1XB d", "-disk-min-free: expected a size such as 1GB or 512Mi"),
        ("serve -changes-age 7 d", "-changes-age: expected a duration such as"),
        ("restore a", "missing argument: restore needs <source> <new directory>"),
        ("restore -to-index 1 -to-index 2 a b", "give only one -to-time or -to-index"),
        ("verify a b", "too many arguments: verify takes <source>"),
        ("recover -dry-run=false d", "-dry-run takes no value"),
        ("check -json=false d", "-json takes no value"),
        ("completions tcsh", "unknown shell \"tcsh\": use bash, zsh or fish"),
        ("shell -a a/b", "invalid address \"a/b\""),
    ] {
        let (status, out, errors) = run_as("ferrolite", line);
        assert!(status == 2 && (out + &errors).contains(error), "{line}: {errors}");
    }
}

#[test]
fn help_and_version_succeed_whatever_follows() {
    for (line, plain) in [
        ("version --short", "version"),
        ("--version -x y", "version"),
        ("help -all", "help"),
        ("-h ---", "help"),
        ("help restore -v", "help restore"),
    ] {
        let (status, out, _) = run_as("ferrolite", line);
        assert_eq!((status, out), (0, printed(plain)), "{line}");
    }
}

#[test]
fn released_texts_stay() {
    assert!(printed("bench -h").contains("\nUsage: ferrolite bench [flags] [URL]\n"));
    assert!(
        ferrolite_replica::node::repair::verify::BUSY.starts_with("another check is under way: ")
    );
}

#[test]
fn rqlited_and_rqlite_keep_their_texts() {
    assert!(run_as("rqlited", "-h").1.contains("\n  -http-addr string\n    \tAddress on which"));
    for (line, error) in [
        ("--hots a", "unknown flag: --hots\n"),
        ("-p", "-p needs a value\n"),
        ("-p x", "the port is a number, and not \"x\"\n"),
    ] {
        let (status, _, errors) = run_as("rqlite", line);
        assert!(status == 1 && errors.starts_with(error), "{line}: {errors}");
    }
}

/// `tests/packaging/` also runs those of zsh and fish.
#[test]
fn bash_completes_commands_flags_and_choices() {
    let script = printed("completions bash");
    let offered = |line: &str| {
        let call = r#"COMP_WORDS=(ferrolite "$@"); COMP_CWORD=$#
            _ferrolite ferrolite "${COMP_WORDS[$#]}" "${COMP_WORDS[$# - 1]}"; echo "${COMPREPLY[@]}""#;
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!("{script}\n{call}"), "bash"]).args(line.split(' '));
        let out = bash.output().expect("bash starts").stdout;
        String::from_utf8(out).expect("UTF-8").trim().to_owned()
    };
    assert_eq!(offered(""), commands().join(" "));
    for (line, words) in [
        ("re", "retire restore recover"),
        ("serve -http-ad", "-http-addr -http-adv-addr"),
        ("check -fk -js", "-json"),
        ("check -node-i", "-node-id"),
        ("serve -disco-mode d", "dns dns-srv"),
        ("serve -auth ", ""),
        ("shell --ho", "--host"),
        ("help ver", "verify version"),
        ("completions ", "bash zsh fish"),
    ] {
        assert_eq!(offered(line), words, "{line}");
    }
    for shell in ["zsh", "fish"] {
        let script = printed(&format!("completions {shell}"));
        assert!(FLAGS.iter().all(|flag| script.contains(flag.name)), "{shell}");
    }
}
