// Package durable stores small files that must survive a crash. Files are replaced atomically and
// synced to disk before a write returns.
package durable
