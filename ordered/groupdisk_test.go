package ordered

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// A member that forgot its vote in a restart could vote for another view with the same number.
func TestGroupInstallsNoViewUntilAMajorityHasSavedItsVotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gs := newTestGroups(t, inMemory, 3).openAll()
		for _, g := range gs {
			waitForView(t, g, 3)
		}
		time.Sleep(time.Second) // All members save the view.
		before := gs[0].State().View.Number

		// No file can be renamed onto a directory.
		votes := gs[1].dir.file(viewFile)
		mustSucceed(t, os.Remove(votes))
		mustSucceed(t, os.Mkdir(votes, 0o700))
		mustSucceed(t, gs[2].Close())
		time.Sleep(longEnough)

		for _, g := range gs[:2] {
			if view := g.State().View.Number; view != before {
				t.Errorf("member %v installed view %d with a vote that was not saved", g.ID(), view)
			}
		}
		if gs[1].State().SaveError == nil {
			t.Error("SaveError = nil although the votes cannot be written")
		}

		mustSucceed(t, os.Remove(votes))
		waitForView(t, gs[0], 2)
	})
}

func TestGroupStopsWithoutDeliveringAMessageThatItFailedToStore(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1)
		c := s.members[1]
		time.Sleep(time.Second) // The log becomes idle.
		synctest.Wait()
		mustSucceed(t, c.dir.log.journal.file.Close())

		ticket, err := c.TrySend(fabric.ClassAgreed, []byte("x"))
		mustSucceed(t, err)
		if err := ticket.Wait(deadlineContext(t)); err == nil {
			t.Fatal("a message was acknowledged although it was not stored")
		}

		poll.Until(t, "the member stops", func() bool { return c.events.err() != nil })
		if err := c.events.err(); !strings.Contains(err.Error(), "write the log") {
			t.Errorf("the member stopped with %q, want the failed write", err)
		}
	})
}
