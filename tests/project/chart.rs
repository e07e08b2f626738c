//! The Helm chart refuses unknown keys in `auth.users`, so it must know all that a node takes.

use ferrolite_base::auth::CredentialFile;

#[test]
fn the_chart_takes_every_key_of_users_and_roles() {
    let schema = include_str!("../../packaging/helm/ferrolite/values.schema.json");
    let schema: serde_json::Value = serde_json::from_str(schema).unwrap();
    let pattern = schema["definitions"]["user"]["propertyNames"]["pattern"].as_str().unwrap();
    let taken = Vec::from_iter(pattern.split(['|', ':']));
    for file in [r#"[{"username": "a", "x": 1}]"#, r#"[{"role": "a", "x": 1}]"#] {
        let refusal = CredentialFile::parse(file.as_bytes()).unwrap_err().to_string();
        let (_, keys) = refusal.split_once("the keys are ").expect(&refusal);
        for key in keys.replace(" and ", ", ").split(", ") {
            assert!(taken.contains(&key), "the chart lacks {key}");
        }
    }
}
