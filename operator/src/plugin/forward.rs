//! Local port-forwards to pods through the API server, like `kubectl port-forward`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::kubernetes::describe_error;

/// A loopback port that is forwarded to a pod until this is dropped. Each connection opens one stream to the
/// pod.
#[derive(Debug)]
pub(super) struct PortForward {
    address: SocketAddr,
    task: JoinHandle<()>,
    last_error: watch::Receiver<Option<String>>,
}

impl PortForward {
    /// Starts listening, on any free port if `local_port` is 0. The pod is contacted only when a client connects.
    pub(super) async fn to(pods: Api<Pod>, pod: String, port: u16, local_port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local_port)).await?;
        let address = listener.local_addr()?;
        let (errors, last_error) = watch::channel(None);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    accepted = listener.accept() => {
                        // Dropping the listener refuses the next connection, which its client reports.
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

    /// Returns the local address.
    pub(super) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for the next forwarding error. Returns `None` once the port is closed.
    pub(super) async fn next_error(&mut self) -> Option<String> {
        self.last_error.changed().await.ok()?;
        self.last_error()
    }

    /// Stops forwarding, and waits until the local port is free.
    pub(super) async fn close(mut self) {
        self.task.abort();
        let _ = (&mut self.task).await;
    }

    /// Returns the last forwarding error. A client of the port sees only that its connection closes.
    pub(super) fn last_error(&self) -> Option<String> {
        self.last_error.borrow().clone()
    }
}

impl Drop for PortForward {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Relays one connection in both directions until both sides have closed it.
async fn relay(mut local: TcpStream, pods: Api<Pod>, pod: String, port: u16) -> Result<(), String> {
    let mut forwarder = pods.portforward(&pod, &[port]).await.map_err(|error| describe_error(&error))?;
    let mut remote = forwarder.take_stream(port).expect("the port was asked for, and is taken once");
    let remote_error = forwarder.take_error(port).expect("the port was asked for, and is taken once");
    // The two results below are more informative than the error of the copy.
    let _ = tokio::io::copy_bidirectional(&mut local, &mut remote).await;
    drop(remote);
    let ended = forwarder.join().await;
    match remote_error.await {
        Some(why) => Err(why.trim().to_owned()),
        None => ended.map_err(|error| error.to_string()),
    }
}
