// Package memdisk is a replica.Disk in memory that fails, and loses what has not been synced.
//
// After a power cut, each unsynced sector of a file has its old or its new contents, a file that has grown has any size
// between the two, and each unsynced creation or removal of a name has happened or not, all independently. A sync that
// fails may forget which sectors it had to write, as Linux does.
package memdisk
