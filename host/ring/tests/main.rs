//! Property tests of the ring crate, through its public API.

mod catch_up;
mod claim;
mod handover;
mod map;
mod objects;
mod placement;
mod quorum;
mod resize;
mod rollouts;
mod services;
mod shadows;
mod strong;
mod trees;
mod views;
