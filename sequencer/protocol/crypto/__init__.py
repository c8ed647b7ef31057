"""Cryptographic primitives: domain-separated SHA-256, Ed25519 signatures and Merkle trees."""
