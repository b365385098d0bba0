#![no_main]
fuzz::target!(vnode_wasm::fuzz);
