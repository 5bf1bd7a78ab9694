//! Starts real `holdfast` processes, drives them, injects faults and observes them from outside.
//!
//! ```text
//!   Scratch ─▶ Cluster ─▶ Node × n ─▶ child processes      Nemesis kills and pauses them on a seeded schedule
//!                 │                        ▲
//!                 ├── endpoints ─▶ Workload ┘ plain HTTP    the Recorder stores every call and its outcome
//!                 └── endpoints ─▶ Shell                    runs the CLI, with pipes or on a terminal
//! ```
//!
//! [`openapi`] validates responses against the OpenAPI document. A [`Network`] gives every node its own host and
//! creates partitions between them. [`Security`] has the certificates and the admin token of a secure cluster.
//!
//! Every wait polls a condition until a deadline. A timeout reports the last observed state and the tails of the nodes'
//! logs. No process outlives the value that started it.

mod binary;
mod checkout;
mod client;
mod cluster;
mod deadline;
mod event_stream;
mod grpc;
mod host_faults;
mod http;
pub mod issuer;
mod log_tail;
mod loop_disk;
mod memory;
mod metrics;
mod nemesis;
mod network;
mod node;
mod open_files;
pub mod openapi;
mod poll;
mod ports;
mod recorder;
mod relay;
mod scratch;
mod security;
mod server;
mod shell;
pub mod soak;
mod workload;
mod zookeeper;

pub use binary::{Binary, write_program};
pub use checkout::in_checkout;
pub use client::{CallClient, CallError, CallScope};
pub use cluster::{Cluster, ClusterStatus, Member, Relays, SelfRecord, add_delayed_relay};
pub use event_stream::{EventStream, RejectedStream, SentEvent};
pub use grpc::{GrpcClient, GrpcStream};
pub use holdfast_runtime::tls::AccessMode;
pub use host_faults::HostFaults;
pub use http::{http_builder, http_client};
pub use loop_disk::{DiskSpec, FileSystem, LoopDisk};
pub use memory::PeakMemory;
pub use metrics::{MetricSample, Metrics, MetricsError};
pub use nemesis::{FaultAction, FaultMix, InjectedFault, Nemesis, Schedule, ScheduledFault};
pub use network::{Host, Network};
pub use node::{Addresses, Node, NodeOptions};
pub use open_files::raise_open_files;
pub use poll::{Polled, poll, poll_every};
pub use ports::PortReservation;
pub use recorder::{Recorder, save_recording};
pub use relay::{Hold, Relay};
pub use scratch::Scratch;
pub use security::{Security, TestCa, TestCertificate};
pub use server::{Access, Server, Transport};
pub use shell::{Shell, TerminalOutput};
pub use workload::{OperationCounts, Workload, WorkloadOptions};
pub use zookeeper::{Zookeeper, four_letter_word};
