//! Properties of the pure core, tested through its public API.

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
