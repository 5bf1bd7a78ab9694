//! Full, slow and failing disks: nothing acknowledged is lost, and the cluster goes on as far as it can.

mod early_ack;
mod failing;
mod full;
mod log_bytes;
mod slow;
mod torn;
