//! A QUIC transport for interbot with NAT hole punching and relays, built on iroh.
