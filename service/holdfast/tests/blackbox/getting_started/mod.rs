//! A new user's first steps: `holdfast dev` and its banner, the commands that form a cluster, and the examples in the
//! docs.

mod commands;
mod dev;
mod hosts;
mod init;
mod nginx;
mod readme;
