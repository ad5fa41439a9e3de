//! Routing, offers, deals, replication and shared caches as state machines.
//!
//! Each state machine is a plain struct whose methods take an input and the current time, and return the steps to take.
//! The tasks of the node own sockets, disks and clocks, and execute these steps. So tests are tables of inputs and
//! expected steps, and can choose the order of events. This crate never blocks, reads a clock or does I/O.
//!
//! The programs in `examples/` show how the parts work together.

pub mod cluster;
pub mod deal;
pub mod division;
pub mod interest;
pub mod offer;
pub mod replicate;
pub mod route;
pub mod small;
