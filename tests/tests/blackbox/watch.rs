//! Streams of events: what they tell, where they begin and end, and that they never miss anything.

mod fixture;
mod frames;
mod slow_reader;
mod starting;
mod stress;
mod subjects;
mod termination;
