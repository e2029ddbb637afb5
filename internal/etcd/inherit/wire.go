package inherit

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/lease"
)

// This file implements the requests of docs/protocol/raft.md#lease-inheritance.

const (
	expiriesPath = "/dv/lease-expiries"
	// expiryLen is the size of an encoded expiry: the lease's ID and its remaining nanoseconds.
	expiryLen = 16
	// maxExpiries bounds the leases in a response. The TTLs of further leases restart.
	maxExpiries = 4 << 20
	// maxReasonLen bounds the part of a refusal that is logged, in bytes.
	maxReasonLen = 200
)

// A query describes the change of leader for which the expiries are requested.
type query struct {
	previous    Position // the entry before the successor's first
	interrupted bool     // see contact.interrupted
}

func (q query) values() url.Values {
	return url.Values{
		"term":        {strconv.FormatUint(q.previous.Term, 10)},
		"index":       {strconv.FormatUint(q.previous.Index, 10)},
		"interrupted": {strconv.FormatBool(q.interrupted)},
	}
}

func parseQuery(values url.Values) (query, error) {
	term, termErr := strconv.ParseUint(values.Get("term"), 10, 64)
	index, indexErr := strconv.ParseUint(values.Get("index"), 10, 64)
	interrupted, interruptedErr := strconv.ParseBool(values.Get("interrupted"))
	if err := errors.Join(termErr, indexErr, interruptedErr); err != nil {
		return query{}, fmt.Errorf("the query needs the parameters term, index and interrupted: %w", err)
	}
	return query{previous: Position{Term: term, Index: index}, interrupted: interrupted}, nil
}

// request sends one request to a member, and returns the body of a successful response.
func (l *Lessor) request(ctx context.Context, method string, to types.ID, values url.Values) ([]byte, error) {
	// The URL only selects the peer. The transport chooses the route, and repeats what is lost.
	urls := l.cfg.PeerURLs(to)
	if len(urls) == 0 {
		return nil, fmt.Errorf("member %s was removed", to)
	}
	request, err := http.NewRequestWithContext(ctx, method, urls[0]+expiriesPath, nil)
	if err != nil {
		return nil, err
	}
	request.URL.RawQuery = values.Encode()

	response, err := l.cfg.Peers.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(io.LimitReader(response.Body, maxReasonLen))
		return nil, fmt.Errorf("status %d: %s", response.StatusCode, bytes.TrimSpace(reason))
	}
	return io.ReadAll(io.LimitReader(response.Body, maxExpiries*expiryLen))
}

// encodeExpiries encodes the time that each lease has left at now. It is negative if the lease has expired.
func encodeExpiries(expiries []expiry, now time.Time) []byte {
	expiries = expiries[:min(len(expiries), maxExpiries)]

	encoded := make([]byte, 0, len(expiries)*expiryLen)
	for _, e := range expiries {
		encoded = binary.LittleEndian.AppendUint64(encoded, uint64(e.id))
		encoded = binary.LittleEndian.AppendUint64(encoded, uint64(e.at.Sub(now)))
	}
	return encoded
}

// decodeExpiries is the inverse of encodeExpiries.
func decodeExpiries(encoded []byte, now time.Time) (map[lease.LeaseID]time.Time, error) {
	if len(encoded)%expiryLen != 0 {
		return nil, fmt.Errorf("the list of expiries has %d bytes, want a multiple of %d", len(encoded), expiryLen)
	}

	expiries := make(map[lease.LeaseID]time.Time, len(encoded)/expiryLen)
	for ; len(encoded) > 0; encoded = encoded[expiryLen:] {
		id := lease.LeaseID(binary.LittleEndian.Uint64(encoded))
		remaining := time.Duration(binary.LittleEndian.Uint64(encoded[8:]))
		expiries[id] = now.Add(remaining)
	}
	return expiries, nil
}
