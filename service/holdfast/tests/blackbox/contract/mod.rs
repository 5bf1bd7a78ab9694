//! The lock contract, with one named test per rule and a seeded bug that violates it.
//!
//! A rule is a function that searches a running cluster for a violation. Every rule has two tests: it must find none
//! with the real binary, and must find one with the seeded bug, which shows that the check can fail. A run that fails
//! for another reason passes neither test. L2, L5 and L10 fail only in narrow races, so the simulation checks them.
//!
//! | rule | seeded bug |
//! |---|---|
//! | L1 one holder; one vote per term | `vote-not-fsynced` |
//! | L3 a grant needs a live session | `session-check-dropped` |
//! | L4 no expiry within a TTL of an acknowledged keepalive | `keepalive-from-memory` |
//! | L6 first come, first served | `fifo-by-arrival` |
//! | L7 a release ends its own claim only | `release-by-lock-name` |
//! | L8 a replay returns the original response | `replay-reevaluated` |

mod abandoned;
mod api;
mod durable;
mod guard;
mod new_session;
mod queue;
mod quiet;
mod replays;
mod runner;
mod sessions;
mod unavailable;
mod waiting;
