//! `holdfast-load`: runs a continuous workload against a cluster and records its history. See [`holdfast_tests::load`].

use anyhow::Result;
use clap::Parser as _;
use holdfast_tests::load::{self, Options};

#[tokio::main]
async fn main() -> Result<()> {
    load::main(Options::parse()).await
}
