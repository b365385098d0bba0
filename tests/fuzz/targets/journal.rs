#![no_main]
fuzz::target!(vnode_store::fuzz);
