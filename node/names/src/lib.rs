//! IPNS and DNSLink: from a name to a path, with a lifetime.
