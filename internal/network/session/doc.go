// Package session opens the fabrics that need a session with each peer: udp, shm and verbs. The
// keys and addresses of a session are negotiated over the control streams (see package bootstrap).
package session
