package fault

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// flipMask is the bit that FlipBit inverts. It turns the digit 0 into 8.
	flipMask = 1 << 3
	// commitPoll is how often the database file is searched while a write is awaited.
	commitPoll = 20 * time.Millisecond

	// PaddingKey is the key that DamageRecord writes paddingWrites times, with paddingBytes each.
	PaddingKey    = "padding"
	paddingWrites = 8
	paddingBytes  = 2048
)

// Flipped returns text as it reads after FlipBit.
func Flipped(text string) string {
	b := []byte(text)
	b[len(b)-1] ^= flipMask
	return string(b)
}

// FlipBit inverts one bit in the last byte of text, wherever text occurs in the database file of m. It
// first waits until the file contains text. A running member is paused during the change.
//
// The flip is lost if the member is just then rewriting the page, which it does with the newest records.
func FlipBit(ctx context.Context, m *cluster.Member, text string) (err error) {
	if err := awaitCommitted(ctx, m, text); err != nil {
		return err
	}
	if m.Pid() != 0 {
		defer func() { err = errors.Join(err, m.Resume()) }()
		if err := errors.Join(m.Pause(), m.WaitPaused(ctx)); err != nil {
			return err
		}
	}

	content, err := os.ReadFile(databasePath(m))
	if err != nil {
		return err
	}
	file, err := os.OpenFile(databasePath(m), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	for end := 0; ; {
		i := bytes.Index(content[end:], []byte(text))
		if i < 0 {
			return nil
		}
		end += i + len(text)
		if _, err := file.WriteAt([]byte{content[end-1] ^ flipMask}, int64(end-1)); err != nil {
			return err
		}
	}
}

// DamageRecord writes a key through the running member m, and flips a bit of its value in that member's
// database file. The value must occur nowhere else in the database.
func DamageRecord(ctx context.Context, m *cluster.Member, key, value string) error {
	client, err := m.Client()
	if err != nil {
		return err
	}
	defer client.Close()

	resp, err := client.Put(ctx, key, value)
	if err != nil {
		return fmt.Errorf("write %q through %s: %w", key, m.Name, err)
	}

	// Later records fill the page, so that the member no longer rewrites it.
	for i := range paddingWrites {
		marker := fmt.Sprintf("padding %d after revision %d.", i, resp.Header.Revision)
		if _, err := client.Put(ctx, PaddingKey, marker+strings.Repeat(" ", paddingBytes)); err != nil {
			return fmt.Errorf("write %q through %s: %w", PaddingKey, m.Name, err)
		}

		// A marker appears in the file while its commit is still writing other pages. The last marker goes
		// into a later commit, and so shows that the one before it has ended.
		if i < paddingWrites-2 {
			continue
		}
		if err := awaitCommitted(ctx, m, marker); err != nil {
			return err
		}
	}
	return FlipBit(ctx, m, value)
}

func databasePath(m *cluster.Member) string {
	return filepath.Join(m.DataDir(), "member", "snap", "db")
}

// awaitCommitted waits until the database file of m contains text.
func awaitCommitted(ctx context.Context, m *cluster.Member, text string) error {
	for {
		content, err := os.ReadFile(databasePath(m))
		if err != nil || bytes.Contains(content, []byte(text)) {
			return err
		}

		if !task.Sleep(ctx, commitPoll) {
			return fmt.Errorf("wait for %q in the database file of %s: %w", text, m.Name, ctx.Err())
		}
	}
}
