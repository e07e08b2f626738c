//! Tests of access control as a whole, from a credentials file to a decision.

use super::permission::NAMES;
use super::*;

fn access(file: &str) -> AccessControl {
    let file = CredentialFile::parse(file.as_bytes()).expect("a valid file");
    AccessControl::of(&file).expect("random numbers")
}

fn caller(username: &str, password: &str) -> Credentials {
    Credentials::new(username.to_owned(), password.to_owned()).expect("short")
}

fn permits(access: &AccessControl, caller: &Credentials, needed: &[Permission]) -> bool {
    access.authorize(caller, None, needed) == AccessDecision::Permitted
}

const FILE: &str = r#"[
    {"username": "*", "password": "star", "perms": ["ready"]},
    {"username": "root", "password": "r", "perms": ["all"]},
    {"username": "reader", "password": "p", "perms": ["query", "no-such-permission"]},
    {"username": "bare"},
    {"username": "open", "password": "", "perms": ["query"]},
    {"username": "twice", "password": "old", "perms": ["all"]},
    {"username": "twice", "password": "new", "perms": ["query"]}
]"#;

#[test]
fn without_a_file_everybody_may_do_everything() {
    let access = AccessControl::off();
    assert!(!access.is_on() && permits(&access, &Credentials::anonymous(), &[Permission::Remove]));
    assert!(access.permits_all(&Callers::default(), Operation::Load));
}

#[test]
fn a_caller_has_the_permissions_of_its_user_and_of_everybody() {
    use Permission::{Execute, Query, Ready, Remove};
    let access = access(FILE);
    assert!(access.is_on());
    for (username, password, needed, expected) in [
        // The permissions of everybody need no password, and a wrong one does not matter.
        ("", "", &[Ready][..], true),
        ("reader", "wrong", &[Ready], true),
        ("stranger", "x", &[Ready], true),
        ("", "", &[Query], false),
        // Nobody can log in as `*`, even with its password.
        ("*", "star", &[Query], false),
        ("reader", "p", &[Query], true),
        ("reader", "p", &[Execute], false),
        ("reader", "p", &[Query, Execute], false),
        ("reader", "p", &[Query, Ready], true),
        ("root", "r", &[Query, Execute, Remove], true),
        // Name and password must match exactly.
        ("reader", "P", &[Query], false),
        ("reader", "", &[Query], false),
        ("reader", "p ", &[Query], false),
        ("Reader", "p", &[Query], false),
        ("stranger", "p", &[Query], false),
        // An entry inherits neither the password nor the permissions of the entry before.
        ("bare", "p", &[Query], false),
        ("bare", "", &[Query], false),
        ("open", "", &[Query], true),
        ("open", "p", &[Query], false),
        // The later of two entries with the same name is valid.
        ("twice", "old", &[Query], false),
        ("twice", "new", &[Query], true),
        ("twice", "new", &[Execute], false),
    ] {
        assert_eq!(
            permits(&access, &caller(username, password), needed),
            expected,
            "{username}:{password} {needed:?}"
        );
    }
}

#[test]
fn a_permission_includes_no_other_permission() {
    let all = NAMES.map(|(_, permission)| permission);
    for (name, own) in NAMES {
        let access =
            access(&format!(r#"[{{"username": "u", "password": "p", "perms": ["{name}"]}}]"#));
        for permission in all {
            let expected = own == Permission::All || own == permission;
            assert_eq!(
                permits(&access, &caller("u", "p"), &[permission]),
                expected,
                "{name} {permission:?}"
            );
        }
    }
}

#[test]
fn a_request_for_several_users_needs_the_permission_of_each() {
    let access = access(FILE);
    let callers = |list: &[(&str, &str)]| {
        let mut callers = Callers::default();
        assert!(
            list.iter().all(|(username, password)| callers.add(&caller(username, password), 9))
        );
        callers
    };
    for (list, expected) in [
        (&[][..], false),
        (&[("", "")], false),
        (&[("reader", "p")], true),
        (&[("reader", "p"), ("root", "r")], true),
        (&[("reader", "p"), ("", "")], false),
        (&[("root", "r"), ("reader", "wrong")], false),
    ] {
        assert_eq!(access.permits_all(&callers(list), Operation::Query), expected, "{list:?}");
    }
}

#[test]
fn debug_output_never_shows_a_password() {
    let file = CredentialFile::parse(br#"[{"username": "u", "password": "s3cret", "perms": []}]"#)
        .expect("valid");
    let callers = Callers::from(caller("u", "s3cret"));
    let shown = format!(
        "{file:?} {callers:?} {:?} {:#?}",
        AccessControl::of(&file).expect("random numbers"),
        caller("u", "s3cret")
    );
    assert!(!shown.contains("s3cret"), "{shown}");
}

/// A file with hashed and plain passwords. Each password is the name, and the hashes are cheap.
fn mixed() -> CredentialFile {
    let hash = |name| password::hash_at_cost(name, 64, 1).expect("random numbers");
    let text = format!(
        r#"[{{"username": "ann", "password": "{}", "perms": ["query"]}},
            {{"username": "bob", "password": "{}", "perms": ["all"]}},
            {{"username": "plain", "password": "plain", "perms": ["query"]}},
            {{"username": "bare"}}]"#,
        hash("ann"),
        hash("bob")
    );
    CredentialFile::parse(text.as_bytes()).expect("valid")
}

fn client(address: &str) -> Option<Origin> {
    Some(Origin::new(address.parse().expect("an address")))
}

#[test]
fn a_hashed_password_permits_but_the_hash_itself_does_not() {
    let file = mixed();
    let access = AccessControl::of(&file).expect("random numbers");
    let users = Arc::clone(&access.authenticator.as_ref().expect("on").users.read());
    let here = client("10.0.0.1");
    for name in ["ann", "bob", "plain"] {
        // The second time it is cached.
        for _ in 0..2 {
            let right = access.authorize(&caller(name, name), here, &[Permission::Query]);
            assert_eq!(right, AccessDecision::Permitted, "{name}");
            let wrong = access.authorize(&caller(name, "x"), here, &[Permission::Query]);
            assert_eq!(wrong, AccessDecision::Refused, "{name}");
        }
    }
    assert_eq!(
        access.authorize(&caller("ann", "ann"), here, &[Permission::Load]),
        AccessDecision::Refused
    );
    assert!(file.credentials_of("plain").is_ok());
    assert!(file.credentials_of("ann").is_err_and(|lacks| lacks.contains("not its hash")));
    // Whatever the name, a refusal costs one slow hash.
    for name in ["ann", "plain", "bare", "nobody", ""] {
        assert!(users.slow_hash_for(&caller(name, "x")).is_some(), "{name}");
    }
    let text = r#"[{"username": "ann", "password": "$argon2id$v=19$x"}]"#;
    let error = CredentialFile::parse(text.as_bytes()).expect_err("a damaged hash").to_string();
    assert!(error.starts_with("entry 1 (user \"ann\"): the hash of its password is damaged"));
}

#[test]
fn guessing_becomes_slow_but_does_not_lock_out_others() {
    let access = AccessControl::of(&mixed()).expect("random numbers");
    let (here, there) = (client("10.0.0.1"), client("10.0.0.2"));
    let check = |name: &str, password: &str, from| {
        access.authorize(&caller(name, password), from, &[Permission::Query])
    };
    assert_eq!(check("ann", "ann", here), AccessDecision::Permitted);
    // The same wrong password is not a new guess.
    for _ in 0..100 {
        assert_eq!(check("ann", "old", here), AccessDecision::Refused);
    }
    let refused =
        (0..100).filter(|n| check("ann", &n.to_string(), here) == AccessDecision::Refused);
    assert!((5..20).contains(&refused.count()));
    assert!(matches!(check("ann", "more", here), AccessDecision::Later(wait) if !wait.is_zero()));
    assert_eq!(check("ann", "ann", here), AccessDecision::Permitted, "it is known from there");
    assert_eq!(check("ann", "ann", there), AccessDecision::Permitted);
    // Other nodes forward what they have checked themselves.
    for n in 0..100 {
        assert_eq!(check("ann", &n.to_string(), None), AccessDecision::Refused);
    }
}

#[test]
fn a_new_file_is_valid_at_once() {
    let access = AccessControl::of(&mixed()).expect("random numbers");
    let here = client("10.0.0.1");
    let check = |name| access.authorize(&caller(name, name), here, &[Permission::Query]);
    assert_eq!((check("ann"), check("new")), (AccessDecision::Permitted, AccessDecision::Refused));
    let text = r#"[{"username": "new", "password": "new", "perms": ["query"]}]"#;
    let file = CredentialFile::parse(text.as_bytes()).expect("valid");
    access.replace(&file).expect("random numbers");
    assert_eq!((check("ann"), check("new")), (AccessDecision::Refused, AccessDecision::Permitted));
    AccessControl::off().replace(&file).expect("nothing happens");
}

#[test]
fn who_was_let_in_is_checked_again_without_a_slow_hash() {
    let mut file = mixed();
    let access = AccessControl::of(&file).expect("random numbers");
    let check = |name, origin| access.authorize(&caller(name, name), origin, &[Permission::Query]);
    for name in ["ann", "bob"] {
        assert_eq!(check(name, client("10.0.0.1")), AccessDecision::Permitted);
    }
    file.entries.retain(|entry| entry.username != "bob");
    access.replace(&file).expect("random numbers");
    let authenticator = access.authenticator.as_ref().expect("on");
    let recheck = |name, password| {
        authenticator.users.read().recheck(&caller(name, password), &authenticator.key)
    };
    assert!(matches!(recheck("ann", "ann"), Some(AuthResult::Valid(_))));
    assert_eq!((recheck("bob", "bob"), recheck("ann", "x")), (Some(AuthResult::Invalid), None));
    assert_eq!(
        (check("ann", None), check("bob", None)),
        (AccessDecision::Permitted, AccessDecision::Refused)
    );

    // With another hash, the old password proves nothing.
    let other = mixed().entries.into_iter().find(|entry| entry.username == "bob");
    let ann = file.entries.iter_mut().find(|entry| entry.username == "ann").expect("listed");
    ann.password = other.expect("listed").password;
    access.replace(&file).expect("random numbers");
    assert_eq!(check("ann", None), AccessDecision::Refused);
}

#[test]
fn guesses_through_a_node_have_an_account_of_their_own_until_the_file_changes() {
    let file = r#"[{"username": "ann", "password": "a", "perms": ["query"]}]"#;
    let (access, address) = (access(file), "10.0.0.1".parse().expect("valid"));
    let check = |password: &str, origin| {
        access.authorize(&caller("ann", password), Some(origin), &[Permission::Query])
    };
    let mut guesses = (0..1000).map(|guess| check(&guess.to_string(), Origin::of_node(address)));
    assert!(guesses.any(|verdict| matches!(verdict, AccessDecision::Later(_))));
    assert_eq!(check("a", Origin::new(address)), AccessDecision::Permitted);
    access
        .replace(&CredentialFile::parse(file.as_bytes()).expect("valid"))
        .expect("random numbers");
    assert_eq!(check("a", Origin::of_node(address)), AccessDecision::Permitted);
}

#[test]
fn edge_replicas_leave_room_in_the_queue_and_need_one_slow_hash_each() {
    let access = AccessControl::of(&mixed()).expect("random numbers");
    let waiting = access.authenticator.as_ref().expect("on").hash_queue.waiting();
    let check = |password: &str, address| {
        access.authorize(&caller("ann", password), client(address), &[Permission::Query])
    };
    waiting.store(WAITING_MAX_FOR_EDGES, Ordering::Relaxed);
    let verdict =
        access.authorize(&caller("ann", "ann"), client("10.0.0.1"), &[Permission::Replicate]);
    assert_eq!(
        (verdict, check("ann", "10.0.0.1")),
        (AccessDecision::Later(hash_queue::BUSY_WAIT), AccessDecision::Permitted)
    );

    waiting.store(WAITING_MAX, Ordering::Relaxed);
    assert_eq!(check("ann", "10.0.0.2"), AccessDecision::Permitted);
    // An old password counts once, but a full queue gives no free guesses.
    (0..20).for_each(|_| _ = check("old", "10.0.0.4"));
    assert_eq!(check("ann", "10.0.0.4"), AccessDecision::Permitted);
    (0..10).for_each(|guess| _ = check(&guess.to_string(), "10.0.0.3"));
    assert!(matches!(check("ann", "10.0.0.3"), AccessDecision::Later(_)));
}

#[test]
fn users_with_the_same_roles_share_their_grants() {
    let access = access(
        r#"[{"role": "r", "tables": {"t": ["read"]}}, {"username": "a", "password": "p", "roles": ["r"]},
            {"username": "b", "password": "p", "roles": ["r"]}]"#,
    );
    let [a, b] = ["a", "b"].map(|name| access.readable(&caller(name, "p")).expect("a role"));
    assert!(Arc::ptr_eq(&a, &b));
}

#[test]
fn many_first_requests_of_one_client_compute_one_hash() {
    let access = AccessControl::of(&mixed()).expect("random numbers");
    let here = client("10.0.0.1");
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..WAITING_MAX)
            .map(|_| {
                scope.spawn(|| access.authorize(&caller("ann", "ann"), here, &[Permission::Query]))
            })
            .collect();
        for thread in threads {
            assert_eq!(thread.join().expect("no panic"), AccessDecision::Permitted);
        }
    });
    let authenticator = access.authenticator.as_ref().expect("on");
    assert_eq!(authenticator.hash_queue.waiting().load(Ordering::Relaxed), 0);
}
