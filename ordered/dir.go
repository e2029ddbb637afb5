package ordered

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/base/logstore"
)

// The contents of Config.Dir.
const (
	// logFile names the directory's owner, and is the lock of the directory. In a durable group it also
	// holds the log, except for the latest writes, which are in journalFile.
	logFile         = "log"
	journalFile     = "journal"
	viewFile        = "view"
	incarnationFile = "incarnation"
	spoolDir        = "spool"
)

// The format is the first value of the header in logFile, and covers all files of the directory.
const (
	logFormat = 2
	// journalFormat is logFormat with a journal; see logFiles.
	journalFormat = 3
)

// An owner identifies the member to which a directory belongs.
type owner struct {
	member  fabric.MemberID
	cluster uint64
	durable bool
}

func (o owner) String() string {
	return fmt.Sprintf("member %v with ClusterID %d and Durable %t", o.member, o.cluster, o.durable)
}

// A memberDir is an open and locked Config.Dir.
type memberDir struct {
	path  string
	owner owner
	log   logFiles
}

// dirContents is what a process finds in its directory.
type dirContents struct {
	votes []byte // the saved view state, or nil
	log   storedLog
}

// openDir locks and reads the member's directory.
func openDir(cfg *Config) (*memberDir, *dirContents, error) {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, nil, fmt.Errorf("ordered: create state directory: %w", err)
	}

	d := &memberDir{
		path:  cfg.Dir,
		owner: owner{member: cfg.ID, cluster: cfg.Network.ClusterID, durable: cfg.Durable},
	}
	store, stored, err := logstore.Open(d.file(logFile))
	switch {
	case errors.Is(err, logstore.ErrLocked):
		return nil, nil, fmt.Errorf("%w; stop the member that uses %s, or give each member its own directory",
			ErrDirInUse, cfg.Dir)
	case errors.Is(err, logstore.ErrDamaged):
		return nil, nil, damaged(d.file(logFile), err)
	case err != nil:
		return nil, nil, fmt.Errorf("ordered: open %s: %w", d.file(logFile), err)
	}
	d.log = logFiles{store: store, journalPath: d.file(journalFile)}

	contents, err := d.read(&stored)
	if err != nil {
		return nil, nil, errors.Join(err, d.close())
	}
	return d, contents, nil
}

func (d *memberDir) file(name string) string { return filepath.Join(d.path, name) }

func (d *memberDir) close() error { return d.log.close() }

// read returns the contents of the directory, and initializes it if it is new.
func (d *memberDir) read(stored *logstore.Contents) (*dirContents, error) {
	if err := d.log.replay(stored); err != nil {
		return nil, err
	}

	c := &dirContents{}
	var err error
	c.votes, err = os.ReadFile(d.file(viewFile))
	hasVotes := err == nil
	if !hasVotes && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("ordered: read view state: %w; "+
			"make the file readable, and do not delete it to restart as a new member", err)
	}

	switch {
	case stored.Header != nil:
		err = d.parseLog(stored, &c.log)
	case hasVotes:
		err = damaged(d.file(logFile), errors.New("the file is missing or empty"))
	default:
		err = d.create(&c.log.header)
	}
	if err != nil {
		return nil, err
	}

	return c, nil
}

// create writes the first header, and makes the directory itself survive a loss of power.
func (d *memberDir) create(header *logHeader) error {
	err := d.writeLog(&logWrite{header: *header})
	if err == nil {
		err = durable.SyncDir(filepath.Dir(filepath.Clean(d.path)))
	}
	if err != nil {
		return fmt.Errorf("ordered: initialize %s: %w", d.path, err)
	}
	return nil
}

func (d *memberDir) writeVotes(votes []byte) error { return durable.Write(d.file(viewFile), votes) }

func logKey(p position) (key logstore.Key) {
	binary.BigEndian.PutUint64(key[:8], p.view)
	binary.BigEndian.PutUint64(key[8:], p.index)
	return key
}

// writeLog performs and syncs a write that prepares the directory for a member that is not running yet.
func (d *memberDir) writeLog(w *logWrite) error { return d.log.writeToStore(d.encodeWrite(w)) }

// appendLog performs and syncs a write of a running member. Calls must not overlap.
func (d *memberDir) appendLog(w *logWrite) error { return d.log.write(d.encodeWrite(w)) }

func (d *memberDir) encodeWrite(w *logWrite) logstore.Update {
	h := &w.header
	header := appendUints(nil, logFormat, uint64(d.owner.member), d.owner.cluster, bit(d.owner.durable))
	header = appendUints(header, h.group, bit(h.intact))
	header = appendVersion(header, h.base)
	header = appendUints(header, h.baseIndex)
	header = appendVersion(header, h.snapshot.version)
	header = appendFile(header, h.snapshot.file)
	header = appendPosition(header, h.committed)
	header = appendPosition(header, h.last)

	update := logstore.Update{Header: header, After: logKey(w.after), Obsolete: logKey(h.base.at)}
	if len(w.lineage) > 0 {
		update.Summary = appendLineage(nil, w.lineage)
	}

	update.Records = make([]logstore.Record, len(w.entries))
	for i, e := range w.entries {
		value := make([]byte, 0, typicalEventFields+len(e.event.Body))
		update.Records[i] = logstore.Record{Key: logKey(e.version.at), Value: appendEvent(value, &e.event)}
	}
	return update
}

// parseLog reverses encodeWrite, and checks that the directory belongs to the member.
func (d *memberDir) parseLog(stored *logstore.Contents, log *storedLog) error {
	dec := newDecoder(stored.Header)
	version := dec.Uvarint()
	if err := format.Check(version, journalFormat); err != nil {
		return fmt.Errorf("%w: %s: %w", ErrDir, d.file(logFile), err)
	}
	if version != logFormat {
		return fmt.Errorf("%w: %s has the format %d, but this program reads only the formats %d and %d; "+
			"use the program that wrote it",
			ErrDir, d.path, version, logFormat, journalFormat)
	}

	found := owner{member: dec.member(), cluster: dec.Uvarint(), durable: dec.bool()}
	if found != d.owner {
		return fmt.Errorf("%w: %s belongs to %v, not to %v; correct the configuration, or use another directory",
			ErrDir, d.path, found, d.owner)
	}

	log.header = logHeader{
		group:     dec.Uvarint(),
		intact:    dec.bool(),
		base:      dec.version(),
		baseIndex: dec.Uvarint(),
		snapshot:  snapshot{version: dec.version(), file: dec.file()},
		committed: dec.position(),
		last:      dec.position(),
	}

	if stored.Summary != nil {
		summary := newDecoder(stored.Summary)
		log.lineage = summary.lineage()
		if summary.Failed() {
			return damaged(d.file(logFile), errors.New("the list of earlier views is malformed"))
		}
	}

	last := log.header.base
	base := logKey(last.at)
	for _, r := range stored.Records {
		if string(r.Key[:]) <= string(base[:]) {
			continue // The record is obsolete.
		}

		value := newDecoder(r.Value)
		e := value.event()
		last = last.next(&e)
		if value.Failed() || r.Key != logKey(last.at) {
			return damaged(d.file(logFile), fmt.Errorf("the entry %v is missing or malformed", last.at))
		}
		log.entries = append(log.entries, e)
	}

	if dec.Failed() || last.at != log.header.last {
		return damaged(d.file(logFile), fmt.Errorf("the log ends at %v instead of %v", last.at, log.header.last))
	}
	return nil
}
