//! Single reads and writes of existing keys.

use anyhow::{Result, ensure};
use rand::RngExt as _;

use crate::client::BenchClient;
use crate::closed_loop::{Operation, Window, drive, measurement, sample_counters};
use crate::figures::Measurement;
use crate::options::BenchOptions;
use crate::scenario::{KEYS, VALUE_BYTES, key, value};
use crate::system::System;

/// The kinds of requests that the clients send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestMix {
    Put,
    Get,
    Both,
}

impl RequestMix {
    fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Both => "get and put",
        }
    }
}

#[derive(Clone)]
pub(super) struct Requests {
    mix: RequestMix,
    keys: usize,
}

impl Requests {
    /// Returns requests that choose at random among the first `keys` keys.
    pub(super) fn new(mix: RequestMix, keys: usize) -> Self {
        Self { mix, keys }
    }
}

impl Operation for Requests {
    async fn once(&mut self, client: &mut BenchClient, _number: usize) -> Result<()> {
        let (chosen, writes) = {
            let mut random = rand::rng();
            (random.random_range(0..self.keys), random.random())
        };
        let writes = match self.mix {
            RequestMix::Put => true,
            RequestMix::Get => false,
            RequestMix::Both => writes,
        };
        if writes {
            return client.put(&key(chosen), value().into()).await;
        }
        let found = client.get(&key(chosen)).await?;
        ensure!(found.len() == VALUE_BYTES, "a value of {} bytes", found.len());
        Ok(())
    }
}

/// Measures a mix with each number of clients.
pub(super) async fn measure(
    system: &System,
    options: &BenchOptions,
    mix: RequestMix,
) -> Result<Vec<Measurement>> {
    measure_loaded(system, options, &Requests::new(mix, KEYS), &options.clients).await
}

/// Like [`measure`], for any keys and clients.
pub(super) async fn measure_loaded(
    system: &System,
    options: &BenchOptions,
    work: &Requests,
    clients: &[usize],
) -> Result<Vec<Measurement>> {
    let mut runs = Vec::new();
    for (number, target) in options.loads(clients) {
        let clients = system.clients(number, target).await?;
        let window = Window::after(options.warmup(), options.measured());
        let (stats, samples) =
            tokio::try_join!(drive(clients, window, work.clone()), sample_counters(system, window))?;
        let case = target.name_case(&format!("{}, {number} clients", work.mix.name()));
        runs.push(measurement(case, system, window, stats, &samples));
    }
    Ok(runs)
}
