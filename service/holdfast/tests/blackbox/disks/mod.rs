//! Full and failing disks: no acknowledged write is lost, and the cluster serves whatever it still can.

mod catch_up;
mod expiry;
mod failing;
mod full;
mod log_bytes;
mod lost_files;
mod reclaim;
mod refill;
mod rewrites;
mod shapes;
mod torn;
mod volumes;
