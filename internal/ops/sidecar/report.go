package sidecar

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// health is a sidecar's assessment of its member.
type health uint8

const (
	unknown health = iota // the member does not respond, or the sidecar's observations are unreliable
	healthy
	diskSlow // an fsync is slow enough to disqualify the member as a nominee, but not to replace it as leader
	// The remaining values count as a leader failure.
	exited
	stopped
	diskStalled
	numHealths
)

func (h health) lost() bool { return h >= exited }

func (h health) waitsForDisk() bool { return h == diskSlow || h == diskStalled }

var healthNames = [numHealths]string{
	unknown:     "does not respond",
	healthy:     "is healthy",
	diskSlow:    "has a slow disk",
	exited:      "has exited",
	stopped:     "is stopped",
	diskStalled: "has a stalled disk",
}

func (h health) String() string { return healthNames[h] }

// A report is the only message between sidecars. Each report supersedes the previous one.
//
//	offset  size  field, little-endian
//	     0     8  cluster ID
//	     8     8  term in the member's last status
//	    16     1  health
//	    17        the member's row (fabric.AppendRow) with the arbiter's section
type report struct {
	cluster uint64
	term    uint64
	health  health
	row     fabric.Row
}

const reportHead = 17

func (r *report) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, r.cluster)
	b = binary.LittleEndian.AppendUint64(b, r.term)
	b = append(b, byte(r.health))
	return fabric.AppendRow(b, &r.row)
}

// parseReport decodes a report. It rejects a report about any member other than from in the given
// cluster.
func parseReport(b []byte, cluster uint64, from fabric.MemberID) (r report, err error) {
	if len(b) < reportHead || health(b[16]) >= numHealths {
		return r, fmt.Errorf("malformed sidecar report of %d bytes", len(b))
	}

	r.cluster = binary.LittleEndian.Uint64(b)
	r.term = binary.LittleEndian.Uint64(b[8:])
	r.health = health(b[16])
	r.row, err = fabric.ParseRow(b[reportHead:])
	if err != nil {
		return r, err
	}

	if r.cluster != cluster || r.row.Owner != from {
		return r, fmt.Errorf("reached the sidecar of member %s in cluster %x: "+
			"use a separate --port for each cluster on a host", r.row.Owner, r.cluster)
	}
	return r, nil
}
