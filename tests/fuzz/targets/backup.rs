#![no_main]
fuzz::target!(vnode_backup::fuzz);
