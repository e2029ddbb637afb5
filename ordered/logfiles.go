package ordered

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/raftdv/dv/internal/base/logstore"
)

// logFiles keeps the log in a store and a journal. An update of the store costs two syncs and rewrites several
// pages, so updates go to the journal until that is full. The store then takes all of them at once.
//
// While there is a journal, the store's header consists of journalFormat, the journal's epoch (8 bytes,
// little-endian), and the caller's header. The log is the store's contents followed by the writes of that epoch,
// so the write that adds those to the store also empties the journal. Without the prefix, the journal's file
// is ignored, and the directory has logFormat.
//
// A logFiles is not safe for concurrent use. After a write has failed, only close may be called.
type logFiles struct {
	store       *logstore.Store
	journalPath string
	journal     *journalWriter // nil unless this process is writing one

	pending logstore.Update // has the effect of all updates that the store lacks
	synced  bool            // whether this process has synced the store
	failed  bool            // whether a write has failed
	buf     []byte
}

// lastKey is an Update.After that removes no record.
var lastKey = logstore.Key(bytes.Repeat([]byte{0xff}, len(logstore.Key{})))

func compareKeys(a, b logstore.Key) int { return bytes.Compare(a[:], b[:]) }

// recordsUpTo returns the records whose keys are at most key.
func recordsUpTo(records []logstore.Record, key logstore.Key) []logstore.Record {
	n := len(records)
	for n > 0 && compareKeys(records[n-1].Key, key) > 0 {
		n--
	}
	return records[:n]
}

// replay adds the journal's updates to c, which must be what the store holds. It changes no file.
func (f *logFiles) replay(c *logstore.Contents) error {
	f.pending = logstore.Update{After: lastKey}
	dec := newDecoder(c.Header)
	if dec.Uvarint() != journalFormat {
		return nil
	}
	epoch := dec.Uint64()
	f.pending.Header = dec.Rest()

	content, err := os.ReadFile(f.journalPath)
	if errors.Is(err, fs.ErrNotExist) {
		return damaged(f.journalPath, errors.New("the file is missing"))
	}
	if err != nil {
		return fmt.Errorf("ordered: %w; make the file readable, because it holds the end of the log", err)
	}

	writes, err := parseJournal(content, epoch)
	if err != nil {
		return damaged(f.journalPath, err)
	}
	for i, data := range writes {
		u, ok := parseUpdate(data)
		if !ok {
			return damaged(f.journalPath, fmt.Errorf("write %d is malformed", i+1))
		}
		f.merge(u)
	}

	c.Header = f.pending.Header
	c.Records = append(recordsUpTo(c.Records, f.pending.After), f.pending.Records...)
	if f.pending.Summary != nil {
		c.Summary = f.pending.Summary
	}
	return nil
}

// merge adds the effect of u to the pending update.
func (f *logFiles) merge(u logstore.Update) {
	p := &f.pending
	p.Header = u.Header
	if u.Summary != nil {
		p.Summary = u.Summary
	}

	p.Records = append(recordsUpTo(p.Records, u.After), u.Records...)
	p.After = slices.MinFunc([]logstore.Key{p.After, u.After}, compareKeys)

	// An update cannot delete the records that it adds. A later one does so.
	p.Obsolete = slices.MinFunc([]logstore.Key{p.After, u.Obsolete}, compareKeys)
}

// write applies an update and syncs it. It retains the update's byte slices.
func (f *logFiles) write(u logstore.Update) (err error) {
	// An earlier process may have been killed while it was syncing the store. A loss of power could then bring
	// back the previous header, so that process's journal must stay until the store has been synced.
	if !f.synced {
		return f.writeToStore(u)
	}
	defer func() { f.failed = err != nil }()

	f.merge(u)
	if f.journal == nil {
		f.journal, err = createJournal(f.journalPath)
		if err != nil {
			return err
		}
		return f.restartJournal()
	}

	// A large update is not worth encoding.
	size := 0
	for _, r := range u.Records {
		size += len(r.Value)
	}
	if !f.journal.fits(size) {
		return f.restartJournal()
	}

	f.buf = appendUpdate(f.buf[:0], &u)
	if !f.journal.fits(len(f.buf)) {
		return f.restartJournal()
	}
	return f.journal.write(f.buf)
}

// writeToStore is like write, but leaves the whole log in the store. This process must not have begun a journal.
func (f *logFiles) writeToStore(u logstore.Update) error {
	f.merge(u)
	return f.endJournal()
}

// restartJournal moves the pending update to the store, and empties the journal.
func (f *logFiles) restartJournal() error {
	prefix := binary.LittleEndian.AppendUint64(appendUints(nil, journalFormat), f.journal.restart())
	return f.storePending(prefix)
}

// endJournal moves the pending update to the store, and deletes the journal if there is one.
func (f *logFiles) endJournal() error {
	if err := f.storePending(nil); err != nil {
		return err
	}
	_ = os.Remove(f.journalPath) // A file that remains is ignored.
	return nil
}

// storePending writes the pending update to the store, with a prefix before its header.
func (f *logFiles) storePending(prefix []byte) error {
	u := f.pending
	u.Header = slices.Concat(prefix, u.Header)
	if err := f.store.Write(u); err != nil {
		return err
	}

	f.synced = true
	f.pending = logstore.Update{Header: f.pending.Header, After: lastKey}
	return nil
}

// close closes the files. If this process has written a journal, close first moves its contents to the store,
// so that releases without a journal can open the directory.
func (f *logFiles) close() error {
	if f.journal == nil {
		return f.store.Close()
	}

	err := f.journal.file.Close()
	if err == nil && !f.failed {
		err = f.endJournal()
	}
	if err != nil {
		err = fmt.Errorf("ordered: move %s into the log: %w; nothing is lost, but check the disk", f.journalPath, err)
	}
	return errors.Join(err, f.store.Close())
}

func appendUpdate(dst []byte, u *logstore.Update) []byte {
	dst = appendBytes(dst, u.Header)
	dst = appendBytes(dst, u.Summary)
	dst = append(dst, u.After[:]...)
	dst = append(dst, u.Obsolete[:]...)

	dst = appendUints(dst, uint64(len(u.Records)))
	for i := range u.Records {
		dst = append(dst, u.Records[i].Key[:]...)
		dst = appendBytes(dst, u.Records[i].Value)
	}
	return dst
}

// parseUpdate reverses appendUpdate, and ignores what follows the update. The result aliases data.
func parseUpdate(data []byte) (u logstore.Update, ok bool) {
	dec := newDecoder(data)
	readKey := func() (key logstore.Key) {
		copy(key[:], dec.Bytes(uint64(len(key))))
		return key
	}

	u.Header = dec.bytes()
	if summary := dec.bytes(); len(summary) > 0 {
		u.Summary = summary
	}
	u.After = readKey()
	u.Obsolete = readKey()

	for range dec.length(len(data)) {
		u.Records = append(u.Records, logstore.Record{Key: readKey(), Value: dec.bytes()})
	}
	return u, !dec.Failed()
}
