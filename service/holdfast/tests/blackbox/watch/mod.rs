//! Event streams: their content, where they start and end, and that they miss no change.

mod fixture;
mod frames;
mod slow_reader;
mod starting;
mod stress;
mod subjects;
mod termination;
