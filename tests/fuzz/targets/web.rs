#![no_main]
fuzz::target!(vnode_web::fuzz);
