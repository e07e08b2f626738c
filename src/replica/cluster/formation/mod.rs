//! How a new node gets its cluster. `form` is the way in, and picks a method: `join` asks existing
//! members, `bootstrap` (with `bootstrap_state`) founds a cluster with other new nodes, and
//! `register` uses Consul or etcd. Once the node runs, `announce` tells the others.

pub(super) mod announce;
pub(super) mod bootstrap;
pub(super) mod bootstrap_state;
pub(super) mod form;
pub(super) mod join;
pub(super) mod register;
