// Package logstore keeps a log of records and a header in one bbolt file. A write is atomic and is
// synced before it returns. The file is locked while it is open.
//
// bbolt has checksums only for its meta pages, so this package adds one to every value. Open verifies the
// whole file.
package logstore
