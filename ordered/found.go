package ordered

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// maxGroupID bounds the ID of a group, which is part of every frame.
const maxGroupID = 1 << 48

// Found creates a group with a random ID, whose only voter is the member of cfg. It prepares cfg.Dir and starts
// nothing. Afterwards, open the member and the others, and add those with [Group.AddVoter].
//
// Call Found once in the life of a group, at one member, on an operator's command. A program that called it
// at every start would found a second, empty group after the loss of its disk.
//
// Found fails with ErrFounded if the directory belongs to a group already, and otherwise like [Open].
func Found(cfg Config) error {
	return withDir(&cfg, func(d *memberDir, c *dirContents) error {
		if c.votes != nil || !c.log.header.last.isZero() {
			return fmt.Errorf("%w; open %s, or use an empty directory", ErrFounded, cfg.Dir)
		}
		return d.found(c)
	})
}

// Recover continues a durable group from one member's directory, after a majority of the voters has lost theirs
// for good. Like [Found], it makes that member the only voter of a group with a new ID, but keeps its whole log.
// Messages that the member had not received are lost, even if they were acknowledged, and their indexes are
// used again.
//
//  1. Stop all members, because Recover cannot tell whether the old group still works, and make a copy of the
//     remaining directories.
//  2. Open each member from whose log the group might continue, one at a time, and call Receive in a loop. Even
//     without a majority, it replays the part of the log that the member has recorded as committed. No event
//     marks the end, so close the member once Receive keeps blocking. Choose the member that has returned the
//     highest Event.Index. A member records a commit up to 250ms late, so if the members crashed, one with the
//     same or a slightly lower index may hold messages that the chosen member lacks.
//  3. Call Recover with the chosen member's Config, and open that member.
//  4. Start the other members on directories that were emptied after step 1, and add them with
//     [Group.AddVoter].
//
// Recover fails with ErrDir if the directory has no log, and otherwise like [Open]. It can be repeated.
func Recover(cfg Config) error {
	errNoLog := fmt.Errorf("%w: %s holds no log of a durable group; use another member's directory", ErrDir, cfg.Dir)
	if _, err := os.Stat(filepath.Join(cfg.Dir, logFile)); errors.Is(err, os.ErrNotExist) {
		return errNoLog
	}

	return withDir(&cfg, func(d *memberDir, c *dirContents) error {
		if c.log.header.last.isZero() {
			return errNoLog
		}
		if _, err := openSpool(d.file(spoolDir), c.log.files(), nil); err != nil {
			return err
		}
		return d.found(c)
	})
}

// withDir calls f while it holds the lock of the member's directory.
func withDir(cfg *Config, f func(*memberDir, *dirContents) error) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	d, contents, err := openDir(new(cfg.withDefaults()))
	if err != nil {
		return err
	}
	return errors.Join(f(d, contents), d.close())
}

// found turns the directory into that of a new group. The votes are written last. If that fails, they do not
// match the log, so that the member can act in neither group.
func (d *memberDir) found(c *dirContents) error {
	write, votes := founding(d.owner.member, 1+rand.Uint64N(maxGroupID-1), &c.log)
	err := d.writeLog(write)
	if err == nil {
		err = d.writeVotes(votes)
	}
	if err != nil {
		return fmt.Errorf("ordered: found a group in %s: %w; correct that and repeat the call", d.path, err)
	}
	return nil
}

// founding returns what the founder of a group must write. The group's history begins with the log.
func founding(founder fabric.MemberID, group uint64, log *storedLog) (write *logWrite, votes []byte) {
	last := log.header.base
	for i := range log.entries {
		last = last.next(&log.entries[i])
	}

	write = &logWrite{header: log.header, after: last.at}
	write.header.group = group
	write.header.intact = true
	write.header.committed = last.at

	state := viewchange.FoundingState(founder, group, last.at.view, last.timestamp)
	return write, encodeVotes(state, nil)
}
