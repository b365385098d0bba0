#![no_main]
fuzz::target!(vnode_protocol::fuzz);
