package twin

import (
	"errors"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// A cluster keeps dialing if it has done so for minDialing, and has not paused for maxPause. Both stock etcd and
	// etcd-dv dial several times a second.
	minDialing = time.Second
	maxPause   = 15 * time.Second
	// maxFirstDial is how long after the founding another cluster may begin to dial. It allows for former peers that
	// were down too. A cluster that has served for longer is intended, whoever dials it.
	maxFirstDial = 24 * time.Hour

	// maxClusters and maxDialers bound the clusters that are followed, and the members that are listed for each.
	maxClusters = 8
	maxDialers  = 8
	// warnInterval is the time between two warnings in the log.
	warnInterval = time.Minute
)

// Config describes a member that starts.
type Config struct {
	Logger *zap.Logger
	// File is the path of the record of the founding.
	File     string
	Cluster  types.ID
	PeerURLs []url.URL
	// Founds is set if the member founds its cluster now, alone and without data. Forced is set if it starts with
	// --force-new-cluster.
	Founds bool
	Forced bool
	// IsAlone reports whether the member is the only voter, and no member has been removed.
	IsAlone func() bool
}

// A Detector finds out whether one member is an empty twin. It is safe for concurrent use.
type Detector struct {
	cfg      Config
	watching atomic.Bool
	warned   timing.Instant

	mu       sync.Mutex // guards the fields below
	record   record     // zero unless the member has founded its cluster
	clusters []*dialing // in the order of their first requests
}

// A dialing describes an unbroken series of requests from another cluster.
type dialing struct {
	cluster     types.ID
	members     []fabric.MemberID
	first, last time.Time
}

func (c *dialing) hasEnded() bool { return time.Since(c.last) >= maxPause }

func (c *dialing) persists() bool { return !c.hasEnded() && c.last.Sub(c.first) >= minDialing }

// New writes, reads or removes the member's record, and returns a detector that ignores all requests until Watch is
// called. It only logs its failures.
func New(cfg Config) *Detector {
	d := &Detector{cfg: cfg}

	var err error
	switch {
	case cfg.Founds:
		d.record = record{Cluster: uint64(cfg.Cluster), Founded: time.Now()}
		err = d.record.write(cfg.File)
	case cfg.Forced:
		err = durable.Remove(cfg.File)
	default:
		d.record, err = readRecord(cfg.File)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		d.logFailure(err)
	}
	return d
}

func (d *Detector) logFailure(err error) {
	if err != nil {
		d.cfg.Logger.Warn("raftdv: cannot keep track of how this cluster was founded, "+
			"so an empty twin may be misjudged; check the disk, or delete the file",
			zap.String("path", d.cfg.File), zap.Error(err))
	}
}

// Watch makes the detector count requests, unless the member uses peer TLS and one of its listeners admits anonymous
// callers. etcd's handlers cannot see which certificate a request has come with.
func (d *Detector) Watch(listeners []url.URL, info transport.TLSInfo) {
	usesTLS := func(u url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" }
	verifies := info.ClientCertAuth || info.TrustedCAFile != ""
	admitsAnybody := func(u url.URL) bool { return !usesTLS(u) || !verifies }
	if slices.ContainsFunc(listeners, usesTLS) && slices.ContainsFunc(listeners, admitsAnybody) {
		return
	}

	// The record is that of another cluster if the member was restored in place.
	d.mu.Lock()
	defer d.mu.Unlock()
	d.watching.Store(d.record.Cluster == uint64(d.cfg.Cluster))
}

// Handler returns a handler that notes each request to a peer listener, and passes it to next.
func (d *Detector) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if d.watching.Load() {
			d.observe(r)
		}
		next.ServeHTTP(w, r)
	})
}

// observe reads the headers that the requests of rafthttp and of the mesh have in common.
func (d *Detector) observe(r *http.Request) {
	cluster, err := types.IDFromString(r.Header.Get("X-Etcd-Cluster-ID"))
	if err != nil || cluster == 0 || cluster == d.cfg.Cluster {
		return
	}
	from, err := types.IDFromString(r.Header.Get("X-Server-From"))
	isMeant := func(u url.URL) bool { return strings.EqualFold(u.Host, r.Host) }
	if err != nil || !slices.ContainsFunc(d.cfg.PeerURLs, isMeant) {
		return
	}

	if changed := d.note(cluster, fabric.MemberID(from)); changed != nil {
		d.logFailure(changed.write(d.cfg.File))
	}
	if t := d.Twin(); t != nil && d.warned.Every(time.Now(), warnInterval) {
		d.cfg.Logger.Warn("this member has founded an empty cluster of its own, while its former peers keep dialing it. "+
			status.TwinAdvice, zap.String("former-cluster-id", t.Cluster), zap.Stringers("remote-peer-ids", t.Dialers))
	}
}

// note counts a request. It returns the record if that has changed.
func (d *Detector) note(cluster types.ID, from fabric.MemberID) (changed *record) {
	d.mu.Lock()
	defer d.mu.Unlock()

	isRecent := time.Since(d.record.Founded) < maxFirstDial
	if !isRecent && d.record.Former != uint64(cluster) {
		return nil
	}

	d.clusters = slices.DeleteFunc(d.clusters, (*dialing).hasEnded)
	i := slices.IndexFunc(d.clusters, func(c *dialing) bool { return c.cluster == cluster })
	if i < 0 {
		if len(d.clusters) == maxClusters {
			return nil
		}
		i = len(d.clusters)
		d.clusters = append(d.clusters, &dialing{cluster: cluster, first: time.Now()})
	}

	c := d.clusters[i]
	c.last = time.Now()
	if len(c.members) < maxDialers && !slices.Contains(c.members, from) {
		c.members = append(c.members, from)
	}

	if d.record.Former != 0 || !c.persists() {
		return nil
	}
	d.record.Former = uint64(cluster)
	return new(d.record)
}

// Twin returns the finding if the member is an empty twin, and otherwise nil.
func (d *Detector) Twin() *status.Twin {
	if t := d.dialed(); t != nil && d.cfg.IsAlone() {
		return t
	}
	return nil
}

func (d *Detector) dialed() *status.Twin {
	d.mu.Lock()
	defer d.mu.Unlock()

	i := slices.IndexFunc(d.clusters, (*dialing).persists)
	if i < 0 {
		return nil
	}
	c := d.clusters[i]
	return &status.Twin{Cluster: c.cluster.String(), Dialers: slices.Clone(c.members), Founded: d.record.Founded}
}
