package dbcheck

import (
	"context"
	"errors"
)

// peersAgree reports whether two peers were shown to have the same data. It compares their recent
// changes, and reads all keys only if those cannot tell the peers' data from this member's.
func (c *Checker) peersAgree(ctx context.Context, a, b finding) bool {
	if a.hashOnly || b.hashOnly {
		return c.hasDataOf(ctx, a.url, b.url) && c.hasDataOf(ctx, b.url, a.url)
	}

	askBoth := func(q *query, fromA, fromB message) error {
		asked := make(chan error, 1)
		go func() { asked <- c.ask(ctx, a.peer, a.url, q, fromA) }()
		err := c.ask(ctx, b.peer, b.url, q, fromB)
		return errors.Join(err, <-asked)
	}

	var sampleA, sampleB sample
	if askBoth(nil, &sampleA, &sampleB) != nil || !samplesAgree(sampleA, sampleB) {
		return false
	}

	q := common(sampleA, sampleB)
	q.AllKeys = a.scanned || b.scanned || q.From >= q.Revision
	var digestA, digestB digest
	return askBoth(&q, &digestA, &digestB) == nil && digestsAgree(digestA, digestB)
}

// hasDataOf reports whether the peer at url has all data of the peer at source, according to etcd's HashKV.
func (c *Checker) hasDataOf(ctx context.Context, url, source string) bool {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()

	const currentRevision = 0
	want, err := c.server.DVPeerHashKV(ctx, c.client(), source, currentRevision)
	if err != nil || !c.catchUp(ctx, url) {
		return false
	}
	got, err := c.server.DVPeerHashKV(ctx, c.client(), url, want.GetHeader().GetRevision())
	return err == nil && got.Hash == want.Hash && got.CompactRevision == want.CompactRevision
}
