//! Nodes that find each other without `-join`, with the real services that tell them where the
//! others are.
//!
//! Some need root, for networks and name servers of their own, and the programs `consul`,
//! `dnsmasq`, `etcd` and `ip`. See `support::tools`.

mod consul;
mod consul_agent;
mod dns;
mod etcd;
mod lan;
mod registry;
mod tool;
