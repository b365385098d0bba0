//! Programs that were written against the Rust API of a release still compile and work.

#![allow(deprecated, reason = "the released paths are the subject")]

#[macro_use]
mod macros;

#[allow(unused_imports, unused_qualifications, reason = "it only names items")]
mod first;
#[allow(unused_imports, unused_qualifications, reason = "it only names items")]
mod recorded;

use vnode_host::config::{Config, GuestSource, ServiceSettings, StorageKind};
use vnode_host::node::Node;
use vnode_host::vnode::words::Words;

#[test]
fn an_embedded_node_runs_commands_through_its_coordinator() {
    let folder = tempfile::tempdir().unwrap();
    let any = "127.0.0.1:0".parse().unwrap();
    let mut config = Config::default();
    (config.resp, config.http, config.peer) = (any, any, any);
    config.vnodes = vec![GuestSource::parse("counter")];
    config.data = Some(folder.path().to_owned());
    config.storage = StorageKind::Memory;
    config.ring_size = 8;
    let node = Node::start(config).unwrap();
    let coordinator = &node.shared().coordinator;
    assert_eq!(coordinator.ring_size().get(), 8);
    assert_eq!(
        &**coordinator.front().edition(0).unwrap().version(),
        "0.1.0"
    );

    let request = [
        "VNODE.WITH",
        "TIMEOUT",
        "60000",
        "--",
        "INCRBY",
        "hits",
        "41",
    ];
    let command = coordinator
        .wished(&Words::copy(request.map(str::as_bytes)))
        .unwrap();
    let call = coordinator.call(command.target, command.words, command.wishes);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    assert_eq!(runtime.unwrap().block_on(call), b":41\r\n");
    node.drain().unwrap();
}

#[test]
fn settings_of_a_service_are_built_from_their_released_fields() {
    let settings = ServiceSettings {
        quorum: Default::default(),
        demands: Default::default(),
        request_timeout: None,
        last_write_wins: false,
    };
    assert_eq!(settings, ServiceSettings::default());
}
