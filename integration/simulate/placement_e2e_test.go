//go:build e2e

package simulate

import (
	"encoding/binary"
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// forgedReports is an engine that lets forge alter the placement report in each row that it publishes. The
// report is the end of the election section (see internal/core/election/section.go).
type forgedReports struct {
	memberEngine
	forge func(report []byte)
}

const reportLen = 8

func (e forgedReports) NextRow(now endpoint.Instant) (row fabric.Row, port int, to []fabric.MemberID, ok bool) {
	row, port, to, ok = altered(e.memberEngine, now)
	if s, found := fabric.FindSection(row.Sections, sectionid.Election); found {
		e.forge(s.Value[len(s.Value)-reportLen:])
	}
	return row, port, to, ok
}

func denyTransfers(report []byte) { clear(report[1:4]) }

func setDistance(report []byte, d time.Duration) {
	binary.LittleEndian.PutUint16(report[4:], uint16(d/time.Millisecond))
}

// sweepScattered checks E7 in a range of seeds, with each cluster size.
func sweepScattered(t *testing.T, first, count uint64) {
	for _, members := range []int{3, 5, 7} {
		t.Run(fmt.Sprintf("members=%d", members), func(t *testing.T) {
			compared := 0
			transfers := 0
			for seed := first; seed < first+count; seed++ {
				r, judged := runScattered(t, seed, members)
				transfers += r.PlacementTransfers
				if judged {
					compared++
				}
			}

			t.Logf("%d seeds, %d transfers for placement, %d leaders compared", count, transfers, compared)
			if compared == 0 || transfers == 0 {
				t.Error("the seeds did not exercise placement")
			}
		})
	}
}

func TestBestVoterLeadsInEachClusterSize(t *testing.T) { sweepScattered(t, placementSeed, 1) }

func TestNoCallFailsDuringTransfersAtAnyDistance(t *testing.T) {
	for _, members := range []int{3, 5} {
		for seed, millis := range []int{1, 20, 60, 140} {
			rtt := time.Duration(millis) * time.Millisecond
			t.Run(fmt.Sprintf("members=%d,rtt=%v", members, rtt), func(t *testing.T) {
				checkCallsDuringTransfer(t, uint64(seed), members, rtt)
			})
		}
	}
}
