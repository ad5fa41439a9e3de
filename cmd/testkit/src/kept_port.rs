//! The ports of a node, which the system must not give to another test while the daemon is stopped.

use std::os::fd::OwnedFd;

/// The flags whose ports stay the same when a daemon starts again.
const FLAGS: [&str; 4] = ["--listen", "--gateway-listen", "--chain-listen", "--interledger-listen"];

/// A socket that is bound and does not listen. Connections to its port are refused, and a server can still bind the port by
/// its number.
#[derive(Debug)]
pub(crate) struct KeptPort {
    _socket: OwnedFd,
    port: u16,
}

impl KeptPort {
    /// Replaces TCP port 0 in the first value of each of these flags with a port that is kept.
    pub(crate) fn choose_for(flags: &mut [String]) -> Vec<Self> {
        let choose = |name: &&str| {
            let index = flags.iter().position(|flag| flag == name)?;
            let value = flags
                .get_mut(index + 1)
                .filter(|value| value.ends_with(":0") || value.ends_with("/tcp/0"))?;
            let kept = Self::new()?;
            value.pop();
            value.push_str(&kept.port.to_string());
            Some(kept)
        };
        FLAGS.iter().filter_map(choose).collect()
    }

    /// Keeps a free port. Only Linux lets a server bind it meanwhile.
    #[cfg(target_os = "linux")]
    fn new() -> Option<Self> {
        use std::net::{Ipv4Addr, SocketAddrV4};

        use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

        let socket =
            net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None).ok()?;
        net::sockopt::set_socket_reuseaddr(&socket, true).ok()?;
        net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0)).ok()?;
        let port = SocketAddrV4::try_from(net::getsockname(&socket).ok()?).ok()?.port();
        Some(Self { _socket: socket, port })
    }

    #[cfg(not(target_os = "linux"))]
    fn new() -> Option<Self> {
        None
    }
}
