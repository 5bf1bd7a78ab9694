//! Socket options for all TCP connections of a node: small messages are sent without delay, and
//! dead hosts are detected.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// Idle time before the first keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
/// Interval between keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);
/// Number of unacknowledged probes that close the connection.
const KEEPALIVE_PROBES: u32 = 3;

/// The listen backlog. All clients of a failed node reconnect at once, and a dropped SYN is only
/// retransmitted after a second. The kernel may cap this value.
const BACKLOG: u32 = 4_096;

/// Listens on an address. `[::]` stands for `0.0.0.0` on a kernel without IPv6. Needs a tokio runtime.
///
/// # Errors
/// The address is in use, or is not local.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() } {
        Err(error)
            if address.ip() == Ipv6Addr::UNSPECIFIED
                && Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) =>
        {
            return listen((Ipv4Addr::UNSPECIFIED, address.port()).into());
        }
        socket => socket?,
    };
    // A restarted node must bind its port while connections of its predecessor are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Sets the options of a connected socket. `stall_max` is the time for which the remote side may
/// accept no data, whether its host is dead or its receive window is full.
pub fn prepare(socket: &TcpStream, stall_max: Duration) -> io::Result<()> {
    socket.set_nodelay(true)?;
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(socket, KEEPALIVE_PROBES)?;
    let stall_ms = u32::try_from(stall_max.as_millis()).unwrap_or(u32::MAX);
    sockopt::set_tcp_user_timeout(socket, stall_ms)?;
    Ok(())
}
