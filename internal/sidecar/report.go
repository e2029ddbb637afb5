package sidecar

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// health is what an observer knows of its member.
type health uint8

const (
	unknown health = iota // the member does not answer, or the observer cannot trust what it sees
	healthy
	diskSlow // a sync lasts long enough that the member should not campaign, but not to replace it
	// From here on a leader is lost.
	exited
	stopped
	diskStalled
	numHealths
)

func (h health) lost() bool { return h >= exited }

func (h health) String() string {
	return [...]string{"does not answer", "works", "has a slow disk", "has ended", "is stopped", "waits for its disk"}[h]
}

// A report is the one message of observers. Each replaces the one before.
//
//	offset  size  field, little-endian
//	     0     8  cluster id
//	     8     8  the member's term when it answered last
//	    16     1  health
//	    17        a row (fabric.AppendRow) of the member, with the arbiter's section
type report struct {
	cluster, term uint64
	health        health
	row           fabric.Row
}

const reportHead = 17

func (r *report) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, r.cluster), r.term)
	return fabric.AppendRow(append(b, byte(r.health)), &r.row)
}

// parseReport takes only what is about the member whose observer was dialled.
func parseReport(b []byte, cluster uint64, from fabric.MemberID) (r report, err error) {
	if len(b) < reportHead || health(b[16]) >= numHealths {
		return r, fmt.Errorf("%d bytes are no report of an observer", len(b))
	}
	r.cluster, r.term, r.health = binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:]), health(b[16])
	if r.row, err = fabric.ParseRow(b[reportHead:]); err == nil && (r.cluster != cluster || r.row.Owner != from) {
		err = fmt.Errorf("there is the observer of member %s in cluster %x: give each cluster of a host a --port of its own", r.row.Owner, r.cluster)
	}
	return r, err
}
