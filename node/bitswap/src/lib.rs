//! Bitswap 1.2: the exchange of blocks with IPFS nodes.
