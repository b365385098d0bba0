#![no_main]
fuzz::target!(vnode_runtime::fuzz);
