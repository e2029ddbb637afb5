package health

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

const (
	sectionVersion = 1
	valueLen       = 48
)

// An Account is what a member says about its own health.
type Account struct {
	// Impaired holds those of the Symptoms for which a majority of the voters is healthier.
	Symptoms Symptoms
	Impaired Symptoms
	// Draining is set while clients should use another member, and Refusing if they are also refused.
	Draining bool
	Refusing bool
	// Stopping is set once the member has begun to shut down.
	Stopping bool

	// Lag is the number of committed entries after Applied, and ApplyWait is how long one of them has
	// been waiting.
	Applied   uint64
	Lag       uint32
	ApplyWait time.Duration
	// Sync is the median duration of recent syncs, and DiskWait is how long a write has been waiting.
	Sync     time.Duration
	DiskWait time.Duration
	// CPUWait is the share of the time, from 0 to 1, in which the member waited for a CPU.
	CPUWait float64
	// Loss is the share of packets that the worst lossy link loses, and LossyPeer is its other end.
	Loss      float64
	LossyPeer fabric.MemberID
}

// Cause returns the one symptom that is reported for the member, or 0.
func (a Account) Cause() Symptoms { return a.Symptoms.first() }

// A report is the content of a member's section. docs/protocol/rows.md specifies the encoding.
type report struct {
	Account

	retries     bool // the member retries the proposals that a transfer of leadership loses
	cannotApply bool // an entry has waited for MaxApplyDelay, or the next one would
	doubtsDisk  bool // the member asks its peers to prove that their disks work
	diskProven  bool
	doubtsLinks bool // the member asks its peers for more rows, by which loss is measured

	lossyLinks uint8
	// sendsLossily is the peer to which most of this member's packets are lost, or 0.
	sendsLossily fabric.MemberID
}

// flags lists the Boolean fields in the order of their bits.
func (r *report) flags() [8]*bool {
	return [...]*bool{
		&r.Draining, &r.Refusing, &r.retries, &r.cannotApply, &r.doubtsDisk, &r.diskProven, &r.doubtsLinks,
		&r.Stopping,
	}
}

// inDoubt reports whether the member needs its peers' rows often.
func (r *report) inDoubt() bool { return r.doubtsDisk || r.doubtsLinks }

func (r *report) append(dst []byte) []byte {
	var flags uint8
	for bit, set := range r.flags() {
		if *set {
			flags |= 1 << bit
		}
	}

	le := binary.LittleEndian
	value := make([]byte, 0, valueLen)
	value = le.AppendUint16(value, uint16(r.Symptoms))
	value = le.AppendUint16(value, uint16(r.Impaired))
	value = append(value, flags, r.lossyLinks, encodeShare(r.CPUWait), encodeShare(r.Loss))
	value = le.AppendUint64(value, r.Applied)
	value = le.AppendUint64(value, uint64(r.LossyPeer))
	value = le.AppendUint64(value, uint64(r.sendsLossily))
	value = le.AppendUint32(value, saturate(r.Sync.Microseconds()))
	value = le.AppendUint32(value, r.Lag)
	value = le.AppendUint32(value, saturate(r.ApplyWait.Milliseconds()))
	value = le.AppendUint32(value, saturate(r.DiskWait.Milliseconds()))
	return fabric.AppendSection(dst, fabric.Section{ID: sectionid.Health, Version: sectionVersion, Value: value})
}

// parseReport decodes the value of a section. It ignores trailing bytes, and unknown flags and symptoms.
func parseReport(value []byte) (report, error) {
	if len(value) < valueLen {
		return report{}, fmt.Errorf("%w: the health section has %d bytes, want %d",
			fabric.ErrMalformed, len(value), valueLen)
	}

	le := binary.LittleEndian
	r := report{
		Account: Account{
			Symptoms:  Symptoms(le.Uint16(value)) & allSymptoms,
			Impaired:  Symptoms(le.Uint16(value[2:])) & allSymptoms,
			CPUWait:   decodeShare(value[6]),
			Loss:      decodeShare(value[7]),
			Applied:   le.Uint64(value[8:]),
			LossyPeer: fabric.MemberID(le.Uint64(value[16:])),
			Sync:      time.Duration(le.Uint32(value[32:])) * time.Microsecond,
			Lag:       le.Uint32(value[36:]),
			ApplyWait: time.Duration(le.Uint32(value[40:])) * time.Millisecond,
			DiskWait:  time.Duration(le.Uint32(value[44:])) * time.Millisecond,
		},
		lossyLinks:   value[5],
		sendsLossily: fabric.MemberID(le.Uint64(value[24:])),
	}
	for bit, set := range r.flags() {
		*set = value[4]&(1<<bit) != 0
	}
	return r, nil
}

// A share is encoded in percent.
func encodeShare(share float64) uint8   { return uint8(math.Round(100 * share)) }
func decodeShare(percent uint8) float64 { return float64(min(percent, 100)) / 100 }

// saturate returns n, or the largest value that fits.
func saturate[T int64 | uint64](n T) uint32 { return uint32(min(n, math.MaxUint32)) }
