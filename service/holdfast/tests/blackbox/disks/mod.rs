//! Full and failing disks: no acknowledged write is lost, and the cluster serves whatever it still can.

mod expiry;
mod failing;
mod full;
mod log_bytes;
mod lost_files;
mod refill;
mod shapes;
mod torn;
