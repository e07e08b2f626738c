//! The network interfaces of the machine, for `/status`.

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use serde_json::{Map, Value, json};

/// The flags in the order in which they are shown.
const FLAGS: [(InterfaceFlags, &str); 6] = [
    (InterfaceFlags::IFF_UP, "up"),
    (InterfaceFlags::IFF_BROADCAST, "broadcast"),
    (InterfaceFlags::IFF_LOOPBACK, "loopback"),
    (InterfaceFlags::IFF_POINTOPOINT, "pointtopoint"),
    (InterfaceFlags::IFF_MULTICAST, "multicast"),
    (InterfaceFlags::IFF_RUNNING, "running"),
];

/// An object with the flags, the hardware address and the addresses of each interface.
pub fn interfaces() -> Value {
    let mut found = Map::new();
    for entry in getifaddrs().into_iter().flatten() {
        let interface = found.entry(&entry.interface_name).or_insert_with(|| describe(&entry));
        let Some(address) = address(&entry) else { continue };
        match &mut interface["addresses"] {
            Value::Array(addresses) => addresses.push(json!({"address": address})),
            none => *none = json!([{"address": address}]),
        }
    }
    Value::Object(found)
}

/// The interface of an entry, without its addresses.
fn describe(entry: &InterfaceAddress) -> Value {
    let path = format!("/sys/class/net/{}/address", entry.interface_name);
    let hardware = std::fs::read_to_string(path).unwrap_or_default();
    let hardware = hardware.trim_end();
    let is_zero = hardware.chars().all(|c| matches!(c, '0' | ':'));
    let flags = FLAGS.iter().filter(|(flag, _)| entry.flags.contains(*flag));
    json!({
        "addresses": null,
        "flags": flags.map(|(_, name)| *name).collect::<Vec<_>>().join("|"),
        "hardware_address": if is_zero { "" } else { hardware },
    })
}

/// An address with the length of its network prefix, such as `127.0.0.1/8`.
fn address(entry: &InterfaceAddress) -> Option<String> {
    let address = entry.address.as_ref()?;
    let mask = entry.netmask.as_ref();
    if let Some(address) = address.as_sockaddr_in() {
        let mask = mask.and_then(|mask| mask.as_sockaddr_in());
        let prefix = mask.map_or(32, |mask| mask.ip().to_bits().count_ones());
        return Some(format!("{}/{prefix}", address.ip()));
    }
    let mask = mask.and_then(|mask| mask.as_sockaddr_in6());
    let prefix = mask.map_or(128, |mask| mask.ip().to_bits().count_ones());
    Some(format!("{}/{prefix}", address.as_sockaddr_in6()?.ip()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_loopback_interface_is_listed() {
        let interfaces = super::interfaces();
        let lo = &interfaces["lo"];
        assert_eq!(lo["hardware_address"], "");
        assert!(lo["flags"].as_str().expect("a text").contains("loopback"), "{lo}");
        let addresses = lo["addresses"].as_array().expect("it has an address");
        assert!(addresses.iter().any(|a| a["address"] == "127.0.0.1/8"), "{lo}");
    }
}
