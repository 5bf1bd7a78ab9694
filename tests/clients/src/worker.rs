//! A task that works under a lock, and records when it does.

use std::fs::File;
use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::Result;
use holdfast_api::ErrorCode;
use holdfast_api::client::{LockGuard, LockRequest};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{DriverCommand, reason};

struct LockWorker {
    command: DriverCommand,
    journal: File,
}

pub(super) fn start(request: LockRequest, command: DriverCommand) -> Result<()> {
    let journal = File::options().create(true).append(true).open(std::env::var("DRIVER_JOURNAL")?)?;
    tokio::spawn(LockWorker { command, journal }.run(request));
    Ok(())
}

impl LockWorker {
    fn record(&self, event: &str, at: Timestamp, mut fields: Value) {
        fields["worker"] = json!(self.command.worker);
        fields["lock"] = json!(self.command.lock);
        fields["event"] = json!(event);
        fields["at_us"] = json!(at.as_microsecond());
        (&self.journal).write_all(format!("{fields}\n").as_bytes()).expect("the journal is writable");
    }

    async fn run(self, request: LockRequest) {
        for _ in 0..self.command.rounds {
            let guard = match Box::pin(request.clone().acquire()).await {
                Ok(guard) => guard,
                Err(error) => {
                    let code = error.code().map_or("", ErrorCode::as_str);
                    self.record(
                        "error",
                        Timestamp::now(),
                        json!({ "code": code, "message": error.to_string() }),
                    );
                    break;
                }
            };
            let is_complete = self.work(&guard).await;
            self.record("end", Timestamp::now(), json!({ "token": guard.fencing_token() }));
            // After a failure, the lock ends with its session.
            let _ = guard.release().await;
            if !is_complete {
                break;
            }
        }
        self.record("done", Timestamp::now(), json!({}));
    }

    /// Returns whether the lock was held to the end.
    async fn work(&self, guard: &LockGuard) -> bool {
        let token = guard.fencing_token();
        let began = Instant::now();
        loop {
            let now = Timestamp::now();
            if !guard.is_held() {
                self.record("lost", now, json!({ "token": token, "reason": reason(guard).await }));
                sleep(Duration::from_millis(self.command.cleanup_ms)).await;
                return false;
            }
            self.record("step", now, json!({ "token": token }));
            if began.elapsed() >= Duration::from_millis(self.command.work_ms) {
                return true;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}
