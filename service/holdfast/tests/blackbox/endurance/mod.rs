//! Randomized endurance tests. An ordinary run tries a few seeds; `make soak` tries many more.

mod joins;
mod power_cuts;
