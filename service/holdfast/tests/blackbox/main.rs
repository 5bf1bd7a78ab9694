//! Black-box tests: real `holdfast` processes are killed, paused and restarted, and their responses are checked.
//!
//! Every scenario fails if it was vacuous: too few kills, writes or grants prove nothing.

mod access;
mod auth;
mod backup;
mod browsers;
mod cli;
mod clients;
mod consistency_check;
mod console;
mod consumers;
mod contract;
mod disks;
mod durability;
mod encryption;
mod endurance;
mod etcd;
mod forwarding;
mod getting_started;
mod gossip;
mod history;
mod levels;
mod lock_run;
mod lock_steps;
mod membership;
mod monitoring;
mod openapi;
mod overload;
mod partitions;
mod patroni;
mod progress;
mod recipes;
mod recovery;
mod rejections;
mod released;
mod rest;
mod rust_client;
mod schema_cost;
mod upgrade;
mod watch;
mod zookeeper;
