//! The ports of a stopped daemon, which the system must not give to another test before the daemon starts again.

use std::os::fd::OwnedFd;

/// A socket that is bound and does not listen. Connections to its port are refused, and a server can still bind the port by
/// its number.
#[derive(Debug)]
pub(crate) struct KeptPort {
    _socket: OwnedFd,
}

impl KeptPort {
    /// Keeps the TCP ports in the values of `--listen`, `--gateway-listen` and similar flags.
    pub(crate) fn of_flags(flags: &[String]) -> Vec<Self> {
        let values = flags.iter().zip(flags.iter().skip(1)).filter(|(flag, _)| flag.ends_with("-listen"));
        let ports = values.filter_map(|(_, value)| value.rsplit([':', '/']).next()?.parse().ok());
        ports.filter(|port| *port != 0).filter_map(Self::new).collect()
    }

    /// Keeps a free port. Only Linux lets a server bind it meanwhile.
    #[cfg(target_os = "linux")]
    fn new(port: u16) -> Option<Self> {
        use std::net::{Ipv4Addr, SocketAddrV4};

        use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

        let socket =
            net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None).ok()?;
        net::sockopt::set_socket_reuseaddr(&socket, true).ok()?;
        net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)).ok()?;
        Some(Self { _socket: socket })
    }

    #[cfg(not(target_os = "linux"))]
    fn new(_: u16) -> Option<Self> {
        None
    }
}
