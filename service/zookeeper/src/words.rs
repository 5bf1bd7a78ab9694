//! The four-letter words, in the forms that probes, exporters and clients parse. They show no paths or addresses.

use holdfast_node::front_end::ClientConnection;
use holdfast_node::service::{Demand, Priority, Revised, TreeStatus};

use crate::ZookeeperApi;
use crate::connection::{TIMEOUT_MS_MAX, TIMEOUT_MS_MIN};

/// The version of ZooKeeper whose behavior this API has. Clients decide by it which features to use.
const VERSION: &str = "3.9.0-holdfast";

impl ZookeeperApi {
    pub(crate) async fn word(&self, word: &[u8; 4], connection: &ClientConnection) -> String {
        let text = match word {
            b"ruok" => "imok",
            b"isro" if self.is_serving() => "rw",
            b"isro" => "null",
            b"envi" => return format!("Environment:\nzookeeper.version={VERSION}\n"),
            b"srvr" | b"stat" | b"mntr" | b"conf" if self.is_serving() => {
                let status =
                    |caller| async move { self.service.tree_status(&caller, &self.config.namespace).await };
                match async {
                    self.authenticate(connection).await?.run(Demand::new(Priority::Normal, 0), status).await
                }
                .await
                {
                    Ok(status) => return self.describe(word, &status),
                    Err(_) => "This command needs TLS and a valid client certificate\n",
                }
            }
            b"srvr" | b"stat" | b"mntr" | b"conf" => {
                "This ZooKeeper instance is not currently serving requests\n"
            }
            _ => "Holdfast supports only ruok, isro, envi, srvr, stat, mntr and conf\n",
        };
        text.to_owned()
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
        match word {
            b"mntr" => format!(
                "zk_version\t{VERSION}\nzk_server_state\t{mode}\nzk_quorum_size\t{voters}\nzk_num_alive_connections\t{connections}\n\
                 zk_znode_count\t{znodes}\nzk_watch_count\t{watches}\nzk_approximate_data_size\t{bytes}\n{}",
                if mode == "leader" { &followers } else { "" },
            ),
            b"conf" => format!(
                "clientPort={}\nminSessionTimeout={TIMEOUT_MS_MIN}\nmaxSessionTimeout={TIMEOUT_MS_MAX}\nserverId={}\n",
                self.config.addr.port(),
                self.service.node_id().as_u64(),
            ),
            _ => format!(
                "Zookeeper version: {VERSION}\n{}Connections: {connections}\nZxid: {:#x}\nMode: {mode}\nNode count: {znodes}\n",
                if word == b"stat" { "Clients:\n\n" } else { "" },
                status.revision.as_u64(),
            ),
        }
    }
}
