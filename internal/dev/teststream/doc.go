// Package teststream gives tests a place for snapshots that are sent and received as streams.
package teststream
