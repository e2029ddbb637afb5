package clusterbench

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"time"
)

const (
	// gaveUpWords are part of each message with which an arbiter gives up an election.
	gaveUpWords = "leaving the election to raft's timers"
	// logTimeLayout is the format of the times in etcd's log.
	logTimeLayout = "2006-01-02T15:04:05.999999Z0700"
)

// electedLine matches the message with which an arbiter reports a new leader, and captures its term.
var electedLine = regexp.MustCompile(`election: .* leads term (\d+)`)

// countGivenUp returns the number of elections that at least one arbiter gave up between two times. It reads
// the members' logs, which unlike their metrics survive a kill.
func (s *system) countGivenUp(from, until time.Time) (int, error) {
	elections := givenUp{}
	for _, m := range s.cluster.Members() {
		log, err := os.ReadFile(m.LogPath())
		if err != nil {
			return 0, err
		}
		if err := elections.add(log, from, until); err != nil {
			return 0, fmt.Errorf("%s: %w", m.LogPath(), err)
		}
	}
	return len(elections), nil
}

// givenUp is a set of elections. It identifies an election by the term of the last leader that the arbiter
// knows, because a distant arbiter may give up after the winner has been elected.
type givenUp map[string]bool

// add adds the elections that one member has given up between two times.
func (g givenUp) add(log []byte, from, until time.Time) error {
	var term string
	for line := range bytes.Lines(log) {
		if match := electedLine.FindSubmatch(line); match != nil {
			term = string(match[1])
		}

		// The last line is incomplete if the member is writing it.
		complete := bytes.HasSuffix(line, []byte("\n"))
		if !complete || !bytes.Contains(line, []byte(gaveUpWords)) {
			continue
		}

		at, err := logTime(line)
		if err != nil {
			return fmt.Errorf("read the time of the line %q: %w", line, err)
		}
		if at.After(from) && at.Before(until) {
			g[term] = true
		}
	}
	return nil
}

func logTime(line []byte) (time.Time, error) {
	var entry struct {
		Time string `json:"ts"`
	}
	if err := json.Unmarshal(line, &entry); err != nil {
		return time.Time{}, err
	}
	return time.Parse(logTimeLayout, entry.Time)
}
