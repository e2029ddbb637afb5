// Package aead encrypts and authenticates what passes between two members: AES-128-GCM under keys derived from a session's
// secret, as TLS and QUIC derive theirs (RFC 8446 §7.1, RFC 9001 §5 and §6).
package aead
