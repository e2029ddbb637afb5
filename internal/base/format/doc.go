// Package format recognizes stored files that a later release has written.
//
// A reader checks the version before anything else, because a later format may change even the checksum. It must
// neither overwrite nor delete such a file. docs/contributing/formats.md lists the files.
package format
