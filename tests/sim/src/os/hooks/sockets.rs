//! Sockets, epoll and DNS. No real socket is opened: a descriptor is a placeholder that only `fcntl` and `ioctl` work on.

use std::ffi::{CStr, CString};
use std::io::{IoSlice, Read};
use std::net::SocketAddrV4;
use std::slice::{from_raw_parts, from_raw_parts_mut};

use libc::{addrinfo, c_char, c_int, c_uint, epoll_event, sockaddr_in, socklen_t};
use rand::RngExt;

use super::status;
use crate::os::scheduler::{WaitKey, block, preempt};
use crate::os::sockets::{Result, SocketId, SocketKind};
use crate::os::{Kernel, disk, ms, with};

fn descriptor(kernel: &mut Kernel, id: SocketId) -> c_int {
    let fd = unsafe { real::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) };
    assert!(fd >= 0, "too many open files");
    kernel.sockets.descriptors.insert(fd, id);
    fd
}

fn open(kind: SocketKind) -> c_int {
    with(|kernel| {
        let id = kernel.open_socket(kind);
        descriptor(kernel, id)
    })
}

/// Runs a call on a socket, and waits if the socket is a blocking one. Returns `None` for any other descriptor.
fn call<T: TryFrom<isize>>(
    fd: c_int,
    mut work: impl FnMut(&mut Kernel, SocketId) -> Result<usize>,
) -> Option<T> {
    loop {
        let (id, kind, result) = with(|kernel| {
            let id = *kernel.sockets.descriptors.get(&fd)?;
            Some((id, kernel.sockets.get(id).map(|socket| socket.kind), work(kernel, id)))
        })?;
        if kind != Ok(SocketKind::Pair) || result != Err(libc::EAGAIN) {
            return status(result);
        }
        block(WaitKey::Socket(id), None);
    }
}

unsafe fn read_address(address: *const sockaddr_in) -> SocketAddrV4 {
    let address = unsafe { address.read_unaligned() };
    SocketAddrV4::new(u32::from_be(address.sin_addr.s_addr).into(), u16::from_be(address.sin_port))
}

unsafe fn write_address(
    address: Option<SocketAddrV4>,
    out: *mut sockaddr_in,
    length: *mut socklen_t,
) -> Result<usize> {
    let address = address.ok_or(libc::ENOTCONN)?;
    let sin_addr = libc::in_addr { s_addr: address.ip().to_bits().to_be() };
    let sin_port = address.port().to_be();
    if !out.is_null() {
        unsafe {
            out.write_unaligned(sockaddr_in {
                sin_family: libc::AF_INET as _,
                sin_port,
                sin_addr,
                sin_zero: [0; 8],
            });
            *length = size_of::<sockaddr_in>() as _;
        }
    }
    Ok(0)
}

/// The number of an epoll instance is the offset of its placeholder file, which duplicates of the descriptor share.
fn epoll_of(fd: c_int) -> usize {
    unsafe { libc::lseek(fd, 0, libc::SEEK_CUR) as usize }
}

hooks! {
    fn socket(domain: c_int, kind: c_int, _protocol: c_int) -> c_int {
        if domain != libc::AF_INET {
            return status(Err(libc::EAFNOSUPPORT));
        }
        Some(open(if kind & 0xf == libc::SOCK_DGRAM { SocketKind::Udp } else { SocketKind::Tcp }))
    }

    fn socketpair(_domain: c_int, _kind: c_int, _protocol: c_int, out: *mut [c_int; 2]) -> c_int {
        *out = with(|kernel| {
            let [a, b] = [(); 2].map(|()| kernel.open_socket(SocketKind::Pair));
            [(a, b), (b, a)].map(|(id, peer)| {
                kernel.sockets.get(id).expect("it is new").peer = Some(peer);
                descriptor(kernel, id)
            })
        });
        Some(0)
    }

    fn eventfd(_count: c_uint, _flags: c_int) -> c_int {
        Some(open(SocketKind::EventFd))
    }

    fn bind(fd: c_int, address: *const sockaddr_in, _length: socklen_t) -> c_int {
        call(fd, |kernel, id| kernel.sockets.get(id).map(|socket| socket.local = Some(read_address(address))).and(Ok(0)))
    }

    fn listen(fd: c_int, _backlog: c_int) -> c_int {
        call(fd, |kernel, id| kernel.sockets.get(id).map(|socket| socket.kind = SocketKind::Listener).and(Ok(0)))
    }

    fn accept4(fd: c_int, address: *mut sockaddr_in, length: *mut socklen_t, _flags: c_int) -> c_int {
        call(fd, |kernel, id| {
            let accepted = kernel.sockets.get(id)?.backlog.pop_front().ok_or(libc::EAGAIN)?;
            write_address(kernel.sockets.get(accepted)?.remote, address, length)?;
            Ok(descriptor(kernel, accepted) as usize)
        })
    }

    fn connect(fd: c_int, address: *const sockaddr_in, _length: socklen_t) -> c_int {
        call(fd, |kernel, id| kernel.connect(id, read_address(address)))
    }

    fn getsockname(fd: c_int, address: *mut sockaddr_in, length: *mut socklen_t) -> c_int {
        call(fd, |kernel, id| write_address(kernel.sockets.get(id)?.local, address, length))
    }

    fn getpeername(fd: c_int, address: *mut sockaddr_in, length: *mut socklen_t) -> c_int {
        call(fd, |kernel, id| write_address(kernel.sockets.get(id)?.remote, address, length))
    }

    fn setsockopt(fd: c_int, level: c_int, name: c_int, value: *const c_uint, _length: socklen_t) -> c_int {
        call(fd, |kernel, id| {
            let socket = kernel.sockets.get(id)?;
            match (level, name) {
                (libc::SOL_SOCKET, libc::SO_KEEPALIVE) => socket.has_keepalive = *value != 0,
                (libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT) => socket.user_timeout = ms((*value).into()),
                _ => {}
            }
            Ok(0)
        })
    }

    fn getsockopt(fd: c_int, level: c_int, name: c_int, value: *mut c_int, _length: *mut socklen_t) -> c_int {
        call(fd, |kernel, id| {
            *value = kernel.sockets.get(id)?.error.filter(|_| (level, name) == (libc::SOL_SOCKET, libc::SO_ERROR)).unwrap_or(0);
            Ok(0)
        })
    }

    fn write(fd: c_int, bytes: *const u8, length: usize) -> isize {
        let sent = call(fd, |kernel, id| kernel.send(id, from_raw_parts(bytes, length).to_vec()));
        if sent.is_none() && libc::STDERR_FILENO < fd {
            disk::before_write();
            return match disk::fitting_bytes(fd, None, length) {
                Ok(fitting) => Some(real::write(fd, bytes, fitting)),
                full => status(full),
            };
        }
        sent
    }

    fn send(fd: c_int, bytes: *const u8, length: usize, _flags: c_int) -> isize {
        preempt();
        Some(write(fd, bytes, length))
    }

    fn writev(fd: c_int, parts: *const IoSlice<'static>, count: c_int) -> isize {
        let bytes = from_raw_parts(parts, count as usize).iter().map(|part| &**part).collect::<Vec<_>>().concat();
        Some(send(fd, bytes.as_ptr(), bytes.len(), 0))
    }

    fn sendmsg(fd: c_int, message: *const libc::msghdr, _flags: c_int) -> isize {
        Some(writev(fd, (*message).msg_iov.cast(), (*message).msg_iovlen as _))
    }

    fn sendto(fd: c_int, bytes: *const u8, length: usize, _flags: c_int, to: *const sockaddr_in, _size: socklen_t) -> isize {
        call(fd, |kernel, id| kernel.send_datagram(id, read_address(to), from_raw_parts(bytes, length)))
    }

    fn recv(fd: c_int, buffer: *mut u8, length: usize, flags: c_int) -> isize {
        preempt();
        call(fd, |kernel, id| kernel.receive(id, from_raw_parts_mut(buffer, length), flags & libc::MSG_PEEK != 0))
    }

    fn recvfrom(fd: c_int, buffer: *mut u8, length: usize, _flags: c_int, from: *mut sockaddr_in, from_length: *mut socklen_t) -> isize {
        call(fd, |kernel, id| {
            let (bytes, sender) = kernel.sockets.get(id)?.datagrams.pop_front().ok_or(libc::EAGAIN)?;
            write_address(Some(sender), from, from_length)?;
            Ok(bytes.as_slice().read(from_raw_parts_mut(buffer, length)).unwrap_or(0))
        })
    }

    fn shutdown(fd: c_int, _how: c_int) -> c_int {
        call(fd, Kernel::shut_down)
    }

    fn close(fd: c_int) -> c_int {
        with(|kernel| kernel.sockets.descriptors.remove(&fd).map(|id| kernel.close(id)));
        None
    }

    fn epoll_create1(_flags: c_int) -> c_int {
        let fd = libc::memfd_create(c"epoll".as_ptr(), libc::MFD_CLOEXEC);
        with(|kernel| {
            libc::lseek(fd, kernel.sockets.changed.len() as _, libc::SEEK_SET);
            kernel.sockets.epolls.insert(fd, kernel.sockets.changed.len());
            kernel.sockets.changed.push(Vec::new());
        });
        Some(fd)
    }

    fn epoll_ctl(epoll: c_int, operation: c_int, fd: c_int, event: *mut epoll_event) -> c_int {
        let registered = call(fd, |kernel, id| {
            kernel.sockets.get(id)?.watcher = (operation != libc::EPOLL_CTL_DEL).then(|| (epoll_of(epoll), (*event).u64));
            kernel.notify(id);
            Ok(0)
        });
        // Any other descriptor is Tokio's pipe for signals, which never becomes ready.
        registered.or(Some(0))
    }

    fn epoll_wait(epoll: c_int, events: *mut epoll_event, limit: c_int, timeout_ms: c_int) -> c_int {
        let (epoll, timeout_ms) = with(|kernel| {
            let epoll = kernel.sockets.epolls[&epoll];
            let timeout_ms = if kernel.sockets.changed[epoll].is_empty() { timeout_ms } else { 0 };
            // Some polls must take time, or a busy task would stop the clock.
            (epoll, (timeout_ms != 0 || kernel.rng.random_ratio(1, 16)).then_some(timeout_ms))
        });
        if let Some(timeout_ms) = timeout_ms {
            block(WaitKey::Epoll(epoll), timeout_ms.try_into().ok().map(ms));
        }
        let ready = with(|kernel| kernel.take_ready(epoll, limit as usize));
        for (at, (flags, token)) in ready.iter().enumerate() {
            events.add(at).write(epoll_event { events: *flags as _, u64: *token });
        }
        status(Ok(ready.len()))
    }

    fn getaddrinfo(name: *const c_char, service: *const c_char, hints: *const addrinfo, out: *mut *mut addrinfo) -> c_int {
        let name = CStr::from_ptr(name).to_string_lossy();
        let address = with(|kernel| CString::new(kernel.resolve(&name)?.to_string()).ok());
        Some(address.map_or(libc::EAI_NONAME, |address| real::getaddrinfo(address.as_ptr(), service, hints, out)))
    }
}
