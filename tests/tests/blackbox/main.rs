//! Black-box tests: real processes of the `holdfast` binary, killed, paused and restarted, and what they answered checked.
//!
//! Every scenario fails itself when it was vacuous: too few kills, writes or grants prove nothing.

mod agreement;
mod backup;
mod banner;
mod browsers;
mod cli;
mod consumers;
mod contract;
mod disks;
mod durability;
mod endurance;
mod gossip;
mod history;
mod keys;
mod life;
mod lock_run;
mod openapi;
mod overload;
mod partitions;
mod recipes;
mod refusals;
mod released;
mod rest;
mod watch;
