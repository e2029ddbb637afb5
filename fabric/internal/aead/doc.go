// Package aead encrypts and authenticates the traffic between two members with AES-128-GCM. Keys
// are derived from a session secret with HKDF, in the manner of TLS and QUIC (RFC 8446 §7.1,
// RFC 9001 §5 and §6).
package aead
