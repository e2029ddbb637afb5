// Package backupfile writes the file of a backup, so that it appears only once it is complete, and never takes the
// place of a more trustworthy one.
//
// It demands no more of a file system than "etcdctl snapshot save" does: it writes a new file from start to end, syncs
// it once, closes it and renames it. A mounted bucket supports little else.
package backupfile
