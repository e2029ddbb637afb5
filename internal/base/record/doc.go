// Package record reads and writes sequences of records in LevelDB's log format.
//
// A file consists of blocks of 32 KiB, of which the last may be shorter. A record is one or more chunks, none of which
// crosses the end of a block. A chunk has a header of seven bytes: a masked CRC-32C of its type and its data, the
// length of its data, and its type, which says whether it begins or ends its record. The rest of a block that is too
// short for a header holds zeros.
//
// The checksums cover single chunks, so they do not reveal a block that is missing, repeated or out of place.
package record
