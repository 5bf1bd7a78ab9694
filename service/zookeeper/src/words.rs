//! The four-letter words, in the forms that probes, exporters and clients parse. They show no paths or addresses.

use holdfast_node::service::{Demand, Priority, Revised, ServiceError, TreeStatus};

use crate::ZookeeperApi;
use crate::client::Client;
use crate::connection::{TIMEOUT_MS_MAX, TIMEOUT_MS_MIN};
use crate::traffic::Totals;

/// The version of ZooKeeper whose behavior this API has. Clients decide by it which features to use.
const VERSION: &str = "3.9.0-holdfast";
/// Parsers need a date, and builds have none.
const BUILT_ON: &str = "01/01/1970 00:00 GMT";

impl ZookeeperApi {
    pub(crate) async fn word(&self, word: &[u8; 4], client: &Client<'_>) -> String {
        let text = match word {
            b"ruok" => "imok",
            b"isro" if self.is_serving() => "rw",
            b"isro" => "null",
            b"envi" => return format!("Environment:\nzookeeper.version={VERSION}\n"),
            b"srvr" | b"stat" | b"mntr" | b"conf" if self.is_serving() => match self.status(client).await {
                Ok(status) => return self.describe(word, &status),
                Err(_) => "This command needs TLS and a valid client certificate\n",
            },
            b"srvr" | b"stat" | b"mntr" | b"conf" => {
                "This ZooKeeper instance is not currently serving requests\n"
            }
            _ => "Holdfast supports only ruok, isro, envi, srvr, stat, mntr and conf\n",
        };
        text.to_owned()
    }

    async fn status(&self, client: &Client<'_>) -> Result<Revised<TreeStatus>, ServiceError> {
        let Self { service, config, .. } = self;
        // The programs that need this setting send words without TLS, and a word has no place for a token.
        if config.allows_plaintext {
            return service.public_tree_status(&config.namespace);
        }
        client.accept(client.verify(None).await?)?;
        let status = |caller| async move { service.tree_status(&caller, &config.namespace).await };
        client.run(Demand::new(Priority::Normal, 0), status).await
    }

    fn describe(&self, word: &[u8; 4], status: &Revised<TreeStatus>) -> String {
        let TreeStatus {
            is_leader,
            is_voter,
            voters,
            synced_followers,
            znodes,
            bytes,
            connections,
            watches,
            ..
        } = status.value;
        let mode = match (is_leader, is_voter) {
            (true, _) if voters == 1 => "standalone",
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "observer",
        };
        let followers =
            format!("zk_followers\t{synced_followers}\nzk_synced_followers\t{synced_followers}\n");
        let totals @ Totals { received, sent, .. } = self.traffic.totals();
        let [fastest, mean, slowest] = totals.latencies();
        let outstanding = self.traffic.outstanding();
        match word {
            b"mntr" => format!(
                "zk_version\t{VERSION}\nzk_server_state\t{mode}\nzk_quorum_size\t{voters}\nzk_num_alive_connections\t{connections}\n\
                 zk_znode_count\t{znodes}\nzk_watch_count\t{watches}\nzk_approximate_data_size\t{bytes}\n\
                 zk_min_latency\t{fastest}\nzk_avg_latency\t{mean}\nzk_max_latency\t{slowest}\n\
                 zk_packets_received\t{received}\nzk_packets_sent\t{sent}\nzk_outstanding_requests\t{outstanding}\n{}",
                if mode == "leader" { &followers } else { "" },
            ),
            b"conf" => format!(
                "clientPort={}\nminSessionTimeout={TIMEOUT_MS_MIN}\nmaxSessionTimeout={TIMEOUT_MS_MAX}\nserverId={}\n",
                self.config.addr.port(),
                self.service.node_id().as_u64(),
            ),
            _ => format!(
                "Zookeeper version: {VERSION}, built on {BUILT_ON}\n{}Latency min/avg/max: {fastest}/{mean}/{slowest}\n\
                 Received: {received}\nSent: {sent}\nConnections: {connections}\nOutstanding: {outstanding}\n\
                 Zxid: {:#x}\nMode: {mode}\nNode count: {znodes}\n",
                if word == b"stat" { "Clients:\n\n" } else { "" },
                status.revision.as_u64(),
            ),
        }
    }
}
