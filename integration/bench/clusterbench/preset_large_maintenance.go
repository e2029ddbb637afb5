package clusterbench

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func (t *largeTurn) snapshot(ctx context.Context) error {
	file, err := os.CreateTemp(t.cluster.Dir(), "snapshot-")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()

	var size int64
	err = t.timed(func() error {
		stream, err := t.atFollower().Snapshot(ctx)
		if err != nil {
			return err
		}
		defer stream.Close()
		size, err = io.Copy(file, stream)
		return err
	})
	if err != nil {
		return err
	}

	if size < int64(t.size.Keys)*putBytes {
		return fmt.Errorf("%w: a snapshot of %d bytes cannot hold %d keys", errWrongWork, size, t.size.Keys)
	}
	return checkSnapshot(file, size)
}

// checkSnapshot checks that a snapshot ends with the checksum of its database.
func checkSnapshot(snapshot io.ReaderAt, size int64) error {
	hash := sha256.New()
	sum := make([]byte, sha256.Size)
	_, hashErr := io.Copy(hash, io.NewSectionReader(snapshot, 0, size-sha256.Size))
	_, sumErr := snapshot.ReadAt(sum, size-sha256.Size)
	if err := errors.Join(hashErr, sumErr); err != nil {
		return err
	}

	if !bytes.Equal(hash.Sum(nil), sum) {
		return fmt.Errorf("%w: the snapshot does not match its checksum", errWrongWork)
	}
	return nil
}

func (t *largeTurn) hash(ctx context.Context) error {
	revision, err := t.revision(ctx)
	if err != nil {
		return err
	}

	members := t.cluster.Members()
	hashes := make([]uint32, len(members))
	hashAt := func(i, _ int) error {
		resp, err := t.client(members[i]).HashKV(ctx, members[i].ClientURL, revision)
		if err != nil {
			return err
		}
		hashes[i] = resp.Hash
		return nil
	}
	if err := t.timed(func() error { return shareWork(len(members), len(members), hashAt) }); err != nil {
		return err
	}

	if hashes[0] == 0 || slices.Min(hashes) != slices.Max(hashes) {
		return fmt.Errorf("%w: the members have the hashes %x", errWrongWork, hashes)
	}
	return nil
}

// compact times a compaction at the leader, until it has removed a batch of deleted keys from the database.
func (t *largeTurn) compact(ctx context.Context) error {
	if err := t.deleteRange(ctx); err != nil {
		return err
	}
	revision, err := t.revision(ctx)
	if err != nil {
		return err
	}

	err = t.timed(func() error {
		_, err := t.atLeader().Compact(ctx, revision, clientv3.WithCompactPhysical())
		return err
	})
	if err != nil {
		return err
	}

	_, err = t.atLeader().Get(ctx, existingKey, clientv3.WithRev(revision-1))
	if !errors.Is(err, rpctypes.ErrCompacted) {
		return fmt.Errorf("%w: a read of a compacted revision returned the error %v", errWrongWork, err)
	}
	return checkCount(ctx, t.atLeader(), storePrefix, t.size.Keys)
}

func (t *largeTurn) defragment(ctx context.Context) error {
	m := t.followers()[0]
	database := filepath.Join(m.DataDir(), "member", "snap", "db")
	before, err := os.Stat(database)
	if err != nil {
		return err
	}

	err = t.timed(func() error {
		_, err := t.client(m).Defragment(ctx, m.ClientURL)
		return err
	})
	if err != nil {
		return err
	}

	after, err := os.Stat(database)
	if err != nil {
		return err
	}
	if os.SameFile(before, after) {
		return fmt.Errorf("%w: %s has not rewritten its database", errWrongWork, m.Name)
	}
	return t.checkStore(ctx, m)
}
