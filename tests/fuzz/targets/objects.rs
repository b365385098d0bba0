#![no_main]
fuzz::target!(vnode_ring::fuzz);
