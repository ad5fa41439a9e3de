//! A client for the public DHT of IPFS.
