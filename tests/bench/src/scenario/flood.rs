//! One tenant's latency while another floods the cluster, with the default quotas for the second.

use anyhow::{Result, bail};
use bytes::Bytes;

use crate::client::BenchClient;
use crate::closed_loop::{Operation, Window, drive, measurement, sample_counters};
use crate::figures::Measurement;
use crate::holdfast_client::HoldfastClient;
use crate::options::{BenchOptions, TargetNodes};
use crate::scenario::lock_cycle::SESSION_SECONDS;
use crate::scenario::requests::{RequestMix, Requests};
use crate::scenario::{KEYS, key, load};
use crate::system::{NODES, System};

/// The clients of the measured tenant.
const QUIET_CLIENTS: usize = 3;
/// The connections of the other tenant.
const FLOOD_CLIENTS: usize = 900;
/// The size of its large values.
const LARGE_BYTES: usize = 512 << 10;

/// Small writes, large writes, lists or waits for a lock, depending on the client. A rejected request is repeated.
#[derive(Clone)]
struct Flood(Bytes);

impl Operation for Flood {
    async fn once(&mut self, client: &mut BenchClient, number: usize) -> Result<()> {
        let BenchClient::Holdfast(client) = client else { bail!("only Holdfast has tenants") };
        match number % 100 {
            0..3 => client.put(&key(KEYS + number), self.0.clone()).await,
            3..6 => client.list("bench/").await,
            6..30 => client.lock("flooded", None).await.map(drop),
            _ => client.put(&key(KEYS + number), Bytes::new()).await,
        }
    }
}

/// Measures a tenant's reads and writes alone, and beside the flood.
pub(super) async fn measure(system: &System, options: &BenchOptions) -> Result<Vec<Measurement>> {
    let System::Holdfast(holdfast) = system else { bail!("only Holdfast has tenants") };
    load(system, KEYS, 4).await?;
    let access = holdfast.add_tenant("flood").await?;
    let mut flooding = Vec::new();
    for number in 0..FLOOD_CLIENTS {
        let mut client = HoldfastClient::new(access.to(system.address(number % NODES)))?;
        client.open_session(SESSION_SECONDS).await?;
        flooding.push(BenchClient::Holdfast(Box::new(client)));
    }
    let mut runs = Vec::new();
    for (case, flooding) in [("one tenant alone", Vec::new()), ("one tenant beside a flood", flooding)] {
        let clients = system.clients(QUIET_CLIENTS, TargetNodes::All).await?;
        let window = Window::after(options.warmup(), options.measured());
        let work = Requests::new(RequestMix::Both, KEYS);
        let measured =
            async { tokio::try_join!(drive(clients, window, work), sample_counters(system, window)) };
        // The waits for the lock never end by themselves.
        let flood = async {
            drive(flooding, window, Flood(vec![b'x'; LARGE_BYTES].into())).await?;
            std::future::pending().await
        };
        let (stats, samples) = tokio::select! {
            measured = measured => measured,
            failed = flood => failed,
        }?;
        runs.push(measurement(case.to_owned(), system, window, stats, &samples));
    }
    Ok(runs)
}
