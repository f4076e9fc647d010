//! Groups in one process, over wires that can be cut and disks that can be broken.

mod bounds;
mod changing;
mod crowded;
mod damage;
mod draining;
pub(super) mod faults;
mod forming;
mod losing;
mod narrow;
mod proposing;
mod world;
