//! The life of a cluster: it grows, shrinks, loses nodes and gets others, while clients work and notice nothing.
//!
//! [`admin`] gives membership steps as an operator does whose requests may get lost; [`probe`] writes all the time and judges
//! the gaps; [`memberships`] watches that no two changes are under way.

mod addresses;
mod admin;
mod cuts;
mod half_done;
mod latency;
mod memberships;
mod moved;
mod observer;
mod probe;
mod races;
mod reach;
mod removed;
mod reverted;
mod standstill;
mod steps;
mod wiped;
