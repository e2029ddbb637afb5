package nemesis

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// logPollInterval is how often a member's log is checked for new lines.
const logPollInterval = time.Millisecond

// phaseMessages holds what raft logs, at the level info, when a member reaches a phase of an election.
var phaseMessages = map[timeline.Phase]string{
	timeline.AtCampaign: " became candidate at term ",
	timeline.AtVictory:  " became leader at term ",
}

// A nomination reports that a member has reached a phase of an election.
type nomination struct {
	member int
	phase  timeline.Phase
}

// followLogs sends the phases that the members log from now on to d.nominations, until ctx is done.
func (d *driver) followLogs(ctx context.Context) error {
	for member := range d.Scene.size {
		m := d.Scene.member(member)
		log, err := os.Open(m.LogPath())
		if err != nil {
			return fmt.Errorf("follow the log of %s: %w", m.Name, err)
		}
		if _, err := log.Seek(0, io.SeekEnd); err != nil {
			return errors.Join(err, log.Close())
		}

		d.running.Go(func() {
			defer log.Close()
			d.fail(d.followLog(ctx, member, bufio.NewReader(log)))
		})
	}
	return nil
}

func (d *driver) followLog(ctx context.Context, member int, log *bufio.Reader) error {
	var line string
	for ctx.Err() == nil {
		part, err := log.ReadString('\n')
		line += part
		if errors.Is(err, io.EOF) {
			task.Sleep(ctx, logPollInterval)
			continue
		}
		if err != nil {
			return err
		}

		for phase, message := range phaseMessages {
			if strings.Contains(line, message) {
				select {
				case d.nominations <- nomination{member: member, phase: phase}:
				case <-ctx.Done():
				}
			}
		}
		line = ""
	}
	return nil
}
