//! Reports the readiness of a node to systemd, for a unit of `Type=notify`.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use holdfast_node::service::Service;

const CHECK_PERIOD: Duration = Duration::from_millis(100);

/// Reports once the node serves. A new node is ready at once, because it waits to be bootstrapped or added.
pub(crate) async fn report_ready(service: &Service) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    while service.cluster_id().is_some() && !service.unready_reasons().is_empty() {
        tokio::time::sleep(CHECK_PERIOD).await;
    }
    if let Err(error) = send(&socket) {
        tracing::warn!(%error, "cannot report readiness to NOTIFY_SOCKET");
    }
}

fn send(socket: &OsStr) -> io::Result<usize> {
    let address = match socket.as_encoded_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name),
        _ => SocketAddr::from_pathname(socket),
    };
    UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address?)
}
