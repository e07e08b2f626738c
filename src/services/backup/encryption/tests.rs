//! Tests of encrypted streams and of the key `encrypt`.

use super::*;
use crate::backup::continuous::testing::Scratch;
use age::secrecy::ExposeSecret;
use serde_json::{Value, json};

const CHUNK_BYTES: usize = 64 * 1024;

/// Writes an identity file, and gives the value of `encrypt` for it.
fn generate(path: &Path) -> Value {
    let identity = age::pq::Identity::generate();
    let text = format!("# a comment\n{}\n", identity.to_string().expose_secret());
    std::fs::write(path, text).expect("a file");
    json!({"recipients": [identity.to_public().to_string()], "identity_file": path})
}

fn parse(encrypt: &Value, verify: bool) -> Result<Keys, String> {
    Ok(Keys::for_backups(&Object::from_iter([("encrypt".into(), encrypt.clone())]), verify)?)
}

/// New keys, whose identity file is `path`.
pub(crate) fn keys(path: &Path) -> Keys {
    parse(&generate(path), true).expect("they are valid")
}

fn encrypted(keys: &Keys, content: &[u8]) -> Vec<u8> {
    let mut output = keys.encrypt(Vec::new()).expect("memory");
    output.write_all(content).expect("memory");
    output.finish().expect("memory")
}

fn decrypted(keys: &Keys, stream: &[u8]) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    keys.decrypt(stream)?.read_to_end(&mut content).map(|_| content)
}

fn key_error(keys: &Keys, stream: &[u8]) -> String {
    let error = decrypted(keys, stream).expect_err("it stays closed");
    KeyError::of(&error).unwrap_or_else(|| panic!("{error}")).to_string()
}

#[test]
fn a_stream_comes_back_and_a_plain_one_passes() {
    let scratch = Scratch::new();
    let keys = keys(&scratch.dir().join("key"));
    for bytes in [0, 1, 40, CHUNK_BYTES, 2 * CHUNK_BYTES + 1] {
        let content = vec![b'x'; bytes];
        let stream = encrypted(&keys, &content);
        assert!(stream.starts_with(AGE_MAGIC) && !stream.windows(8).any(|it| it == b"xxxxxxxx"));
        assert!(decrypted(&keys, &stream).is_ok_and(|it| it == content), "{bytes}");
        assert!(decrypted(&keys, &content).is_ok_and(|it| it == content), "{bytes}");
        assert_eq!(encrypted(&Keys::default(), &content), content);
    }
}

#[test]
fn a_cut_or_a_change_is_damage_also_between_two_chunks() {
    let scratch = Scratch::new();
    let keys = keys(&scratch.dir().join("key"));
    let whole = encrypted(&keys, &vec![7; 2 * CHUNK_BYTES]);
    let cuts = [1, 16, CHUNK_BYTES + 16, 2 * (CHUNK_BYTES + 16), whole.len() - 100];
    let mut streams = cuts.map(|cut| whole[..whole.len() - cut].to_vec()).to_vec();
    streams.push([&whole[..], b"more"].concat());
    streams.push([AGE_MAGIC, b"v1\n-> ", &vec![b'a'; 1 << 20]].concat());
    streams.push(whole.clone());
    streams.last_mut().expect("it was added")[CHUNK_BYTES] ^= 1;
    for stream in streams {
        let error = decrypted(&keys, &stream).expect_err("it is damaged");
        assert_eq!(error.to_string(), Damaged.to_string(), "{} bytes", stream.len());
    }
}

#[test]
fn a_wrong_key_is_named_and_a_new_one_applies_at_once() {
    let scratch = Scratch::new();
    let (old, new) = (scratch.dir().join("old"), scratch.dir().join("new"));
    let (stream, keys) = (encrypted(&keys(&old), b"text"), keys(&new));
    assert!(key_error(&Keys::default(), &stream).contains("no key is given"));
    assert!(key_error(&keys, &stream).contains(&format!("no key in {}", new.display())));
    assert!(key_error(&keys, &[AGE_ARMOR, b"\nYWdl"].concat()).contains("--armor"));
    let [old_text, new_text] = [&old, &new].map(|it| std::fs::read_to_string(it).expect("a file"));
    let damaged = old_text.replace("PQ-1", "PQ-1Q");
    for (text, why) in [("", "holds no key"), (&damaged, "line 2")] {
        std::fs::write(&new, text).expect("a file");
        let error = key_error(&keys, &stream);
        assert!(error.contains(why) && !error.contains("SECRET"), "{error}");
    }
    std::fs::write(&new, &old_text).expect("a file");
    assert!(keys.check().is_err_and(|it| it.to_string().contains("one of the recipients")));
    std::fs::write(&new, new_text + &old_text).expect("a file");
    assert_eq!(keys.check(), Ok(()));
    assert!(decrypted(&keys, &stream).is_ok_and(|it| it == b"text"));
    std::fs::remove_file(&new).expect("it is there");
    assert!(key_error(&keys, &stream).contains("No such file"));
}

#[test]
fn no_mistake_in_the_settings_gives_plain_backups_or_shows_a_key() {
    let scratch = Scratch::new();
    let path = scratch.dir().join("key");
    let public = generate(&path)["recipients"][0].clone();
    let secret = age::pq::Identity::generate().to_string().expose_secret().to_owned();
    for (encrypt, why) in [
        (json!(true), "\"encrypt\" must be an object"),
        (json!(""), "\"encrypt\" must be an object"),
        (json!({}), "needs \"recipients\""),
        (json!({"recipients": [], "identity_file": path}), "needs \"recipients\""),
        (json!({"recipient": [public]}), "unknown key \"recipient\""),
        (json!({"recipients": public}), "a list of texts"),
        (json!({"recipients": [public, ""]}), "recipient 2 is empty"),
        (json!({"recipients": ["age1abc"]}), "recipient 1 is not a public key"),
        (json!({"recipients": [format!("age1{}5cu47z", "q".repeat(52))]}), "consists of zeros"),
        (json!({"recipients": vec![&public; 21]}), "at most 20"),
        (json!({"recipients": [secret]}), "is a private key"),
        (json!({"recipients": [public], "identity_file": secret}), "must name a file"),
        (json!({"recipients": [public]}), "\"verify\" needs \"identity_file\""),
    ] {
        let error = parse(&encrypt, true).err().expect(why);
        assert!(error.contains(why) && !error.contains("SECRET"), "{error}");
    }
}

#[test]
fn each_recipient_opens_a_stream_and_their_order_does_not_count() {
    let scratch = Scratch::new();
    let pair = ["a", "b"].map(|name| generate(&scratch.dir().join(name)));
    let [a, b] = [&pair[0]["recipients"][0], &pair[1]["recipients"][0]];
    let of = |recipients| parse(&json!({"recipients": recipients}), false).expect("it is valid");
    assert_eq!(of(vec![a, b]).label(), of(vec![b, a]).label());
    assert_ne!(of(vec![a, b]).label(), of(vec![a]).label());
    // The largest header.
    let stream = encrypted(&of([a, b].repeat(RECIPIENTS_MAX / 2)), b"text");
    for encrypt in &pair {
        let keys = parse(encrypt, true).expect("it is valid");
        assert!(decrypted(&keys, &stream).is_ok_and(|it| it == b"text"));
    }
}
