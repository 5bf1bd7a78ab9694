//! Ports of this machine that lead to the API of a pod, through the API server, as `kubectl port-forward` does it.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::kubernetes::describe_error;

/// A port on loopback that leads to a port of a pod, until it is dropped. Each connection to it is one to the pod.
#[derive(Debug)]
pub(super) struct PortForward {
    address: SocketAddr,
    task: JoinHandle<()>,
    last_error: watch::Receiver<Option<String>>,
}

impl PortForward {
    /// Listens. Nothing is asked of the pod before somebody connects.
    ///
    /// # Errors
    /// When there is no port to listen on.
    pub(super) async fn to(pods: Api<Pod>, pod: String, port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let (errors, last_error) = watch::channel(None);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    accepted = listener.accept() => {
                        // Without a listener the next connection is refused, which its client tells.
                        let Ok((local, _)) = accepted else { return };
                        connections.spawn(relay(local, pods.clone(), pod.clone(), port));
                    }
                    Some(passed) = connections.join_next() => {
                        if let Ok(Err(why)) = passed {
                            errors.send_replace(Some(format!("the port-forward to {pod} failed: {why}")));
                        }
                    }
                }
            }
        });
        Ok(Self { address, task, last_error })
    }

    /// Where it listens.
    pub(super) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// What went wrong last, if anything did. Whoever uses the port only sees that its connection ends.
    pub(super) fn last_error(&self) -> Option<String> {
        self.last_error.borrow().clone()
    }
}

impl Drop for PortForward {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Passes on what one connection sends either way, until both ends are done.
async fn relay(mut local: TcpStream, pods: Api<Pod>, pod: String, port: u16) -> Result<(), String> {
    let mut forwarder = pods.portforward(&pod, &[port]).await.map_err(|error| describe_error(&error))?;
    let mut remote = forwarder.take_stream(port).expect("the port was asked for, and is taken once");
    let refused = forwarder.take_error(port).expect("the port was asked for, and is taken once");
    // How the stream ends says less than the two below.
    let _ = tokio::io::copy_bidirectional(&mut local, &mut remote).await;
    drop(remote);
    let ended = forwarder.join().await;
    match refused.await {
        Some(why) => Err(why.trim().to_owned()),
        None => ended.map_err(|error| error.to_string()),
    }
}
