package metrics

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/client_golang/prometheus/testutil"
	dto "github.com/prometheus/client_model/go"
	_ "go.etcd.io/etcd/server/v3/etcdserver/api/membership" // registers etcd_network_known_peers
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/golden"
	"github.com/raftdv/dv/raftdv/status"
)

// Importing rafthttp registers its metrics.
var _ rafthttp.Transporter = (*rafthttp.Transport)(nil)

const etcdSeries = 15

func descsOf(c prometheus.Collector) []string {
	ch := make(chan *prometheus.Desc, 16)
	c.Describe(ch)
	close(ch)
	var list []string
	for d := range ch {
		list = append(list, d.String())
	}
	return list
}

func (n *etcdNetwork) collectors() []prometheus.Collector {
	return []prometheus.Collector{
		n.activePeers, n.disconnectedPeers, n.sentBytes, n.receivedBytes, n.sentFailures, n.recvFailures,
		n.snapshotSend, n.snapshotSendInflights, n.snapshotSendFails, n.snapshotSendSeconds,
		n.snapshotRecv, n.snapshotRecvInflights, n.snapshotRecvFails, n.snapshotRecvSeconds,
		n.rtt,
	}
}

// recordingRegisterer records which collectors were new and which were already registered.
type recordingRegisterer struct {
	prometheus.Registerer
	fresh, known []prometheus.Collector
}

func (r *recordingRegisterer) Register(c prometheus.Collector) error {
	err := r.Registerer.Register(c)
	if _, ok := c.(takenOver); ok {
		return err // takeOver has looked for rafthttp's collector before.
	}

	if already, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		r.known = append(r.known, already.ExistingCollector)
	} else {
		r.fresh = append(r.fresh, c)
	}
	return err
}

// TestEtcdNetworkMetricsMatchThoseOfRafthttp checks that the names, help texts and labels match those of rafthttp, and
// that rafthttp's collectors are reused, except for the activity of peers.
func TestEtcdNetworkMetricsMatchThoseOfRafthttp(t *testing.T) {
	reg := &recordingRegisterer{Registerer: prometheus.DefaultRegisterer}
	ours, err := newEtcdNetwork(reg)
	if err != nil {
		t.Fatalf("metrics do not match those of rafthttp: %v", err)
	}
	if len(reg.fresh) > 0 || len(reg.known) != etcdSeries+1 { // Package membership has one more.
		t.Fatalf("rafthttp registered %d of our metrics; missing: %v", len(reg.known), reg.fresh)
	}
	alone, err := newEtcdNetwork(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range ours.collectors() {
		wantShared := c != ours.activePeers && c != ours.disconnectedPeers
		if shared := slices.Contains(reg.known, c); shared != wantShared {
			t.Errorf("%v is rafthttp's collector: %v, want %v", descsOf(c), shared, wantShared)
		}
		if got, want := descsOf(alone.collectors()[i]), descsOf(c); !slices.Equal(got, want) {
			t.Errorf("descriptors = %v, want rafthttp's %v", got, want)
		}
	}
	// rafthttp must not have any etcd_network_ metric that this package lacks.
	const peer = "contract"
	touch(ours.peer(peer, peer))
	touch(alone.peer(peer, peer))
	theirs := familiesOf(t, prometheus.DefaultGatherer, "etcd_network_")
	if len(theirs) != etcdSeries {
		t.Errorf("rafthttp has %d metrics, want %d: %v", len(theirs), etcdSeries, names(theirs))
	}
	private := prometheus.NewRegistry()
	private.MustRegister(alone.collectors()...)
	for i, f := range familiesOf(t, private, "etcd_network_") {
		if i < len(theirs) && shape(f) != shape(theirs[i]) {
			t.Errorf("ours: %s\nrafthttp: %s", shape(f), shape(theirs[i]))
		}
	}
}

func touch(p *etcdPeer) {
	counters := []prometheus.Counter{
		p.sentBytes, p.receivedBytes, p.sentFailures, p.recvFailures,
		p.snapshotSend, p.snapshotSendFails, p.snapshotRecv, p.snapshotRecvFails, p.disconnected,
	}
	for _, c := range counters {
		c.Inc()
	}
	for _, g := range []prometheus.Gauge{p.snapshotSendInflights, p.snapshotRecvInflights, p.active} {
		g.Set(1)
	}
	for _, o := range []prometheus.Observer{p.snapshotSendSeconds, p.snapshotRecvSeconds, p.rtt} {
		o.Observe(0.001)
	}
}

func familiesOf(t *testing.T, g prometheus.Gatherer, prefix string) []*dto.MetricFamily {
	t.Helper()
	all, err := g.Gather()
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(all, func(f *dto.MetricFamily) bool { return !strings.HasPrefix(f.GetName(), prefix) })
}

func names(families []*dto.MetricFamily) (list []string) {
	for _, f := range families {
		list = append(list, f.GetName())
	}
	return list
}

// shape describes a metric family without its values.
func shape(f *dto.MetricFamily) string {
	parts := []string{fmt.Sprintf("%s %v %q", f.GetName(), f.GetType(), f.GetHelp())}
	for _, l := range f.Metric[0].Label {
		parts = append(parts, l.GetName())
	}
	for _, b := range f.Metric[0].Histogram.GetBucket() {
		parts = append(parts, fmt.Sprint(b.GetUpperBound()))
	}
	return strings.Join(parts, " ")
}

// A different etcd version could register a metric with a different help text.
func TestMismatchedEtcdMetricsAreReported(t *testing.T) {
	reg := prometheus.NewRegistry()
	reg.MustRegister(prometheus.NewCounterVec(prometheus.CounterOpts{Name: "etcd_network_peer_sent_bytes_total", Help: "Another text."},
		[]string{"To"}))
	reg.MustRegister(prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "etcd_network_active_peers",
		Help: "The current number of active peer connections.",
	}, []string{"Local", "Remote"}))
	n, err := newEtcdNetwork(reg)
	if err == nil || !strings.Contains(err.Error(), "etcd_network_peer_sent_bytes_total") ||
		!strings.Contains(err.Error(), "etcd_network_active_peers") {
		t.Fatalf("error does not name the mismatched metrics: %v", err)
	}
	touch(n.peer("1", "2")) // Updating the metrics must not panic after the failed registration.
	if got := len(familiesOf(t, reg, "etcd_network_")); got != etcdSeries-2 {
		t.Errorf("%d metrics are exported, want all except the two mismatched ones", got)
	}
}

// fakeLinks reports fixed link statistics.
type fakeLinks struct {
	mu    sync.Mutex
	stats []fabric.LinkStats
}

func (f *fakeLinks) Stats(dst []fabric.LinkStats) []fabric.LinkStats {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append(dst, f.stats...)
}

func exampleLinks() *fakeLinks {
	lane := fabric.LaneStats{
		Sent:        10,
		Delivered:   9,
		Acked:       8,
		Lost:        1,
		NoCredit:    2,
		Queued:      3,
		QueuedBytes: 768,
		CreditBytes: 4096,
		RTT:         20 * time.Microsecond,
		Gaps:        4,
	}
	return &fakeLinks{stats: []fabric.LinkStats{
		{
			Peer:              2,
			Up:                true,
			RTT:               15 * time.Microsecond,
			BytesSent:         1000,
			BytesReceived:     2000,
			DatagramsSent:     100,
			DatagramsReceived: 200,
			Retransmissions:   5,
			Refused:           6,
			RowsSent:          70,
			RowsReceived:      80,
			Lane:              [fabric.Lanes]fabric.LaneStats{lane, lane, {}},
		},
		{Peer: 77, Up: true}, // statistics of a peer that has been removed
	}}
}

func openExample(t *testing.T, reg prometheus.Registerer, local fabric.MemberID) (*Transport, *Peer) {
	t.Helper()
	links := exampleLinks()
	m, err := newWithSources(Config{
		Registry: reg,
		Local:    local,
		Fabrics:  []string{"shm", "udp", "stream"},
		Links:    func(visit func(string, fabric.StatsReporter)) { visit("udp", links) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.Close)
	return m, m.AddPeer(2, func() int { return 1 })
}

// exercise updates every metric at least once.
func exercise(m *Transport, p *Peer) {
	p.Sent(raftpb.MsgApp, FormFrame)
	p.Sent(raftpb.MsgAppResp, FormRow)
	p.Sent(raftpb.MsgHeartbeatResp, FormRow)
	p.Received(raftpb.MsgAppResp, FormRow)
	p.Received(raftpb.MsgHeartbeat, FormRafthttp)
	p.Received(99, FormFrame)
	p.Received(-1, FormFrame)
	p.SentBytes(300)
	p.ReceivedBytes(200)

	p.Dropped(fabric.LaneAppend, fabric.Lost(fabric.ErrTimeout))
	p.Dropped(fabric.LaneControl, fabric.ErrNoCredit)
	p.SendFailed()
	p.Refused(wire.RefusedSender)
	p.Gap(fabric.Gap{Lane: fabric.LaneAppend, First: 3, Count: 2})

	p.ProposalResent()
	p.RequestSent(true)
	p.RequestSent(true)
	p.RequestSent(false)
	p.Route("udp")
	p.NewConnectionsFailing(true)
	p.Fallback(FallbackTimeout)
	p.Active(true)

	done := p.SnapshotSending()
	p.SnapshotSent(1<<20, time.Second)
	done()
	p.SnapshotSendFailed()
	done = p.SnapshotReceiving()
	p.SnapshotReceived(time.Second)
	p.SnapshotReceiveFailed()
	done()
	m.Sample(time.Unix(1, 0))
}

func scrape(t *testing.T, g prometheus.Gatherer) string {
	t.Helper()
	srv := httptest.NewServer(promhttp.HandlerFor(g, promhttp.HandlerOpts{}))
	defer srv.Close()

	resp, err := http.Get(srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s, %v", resp.Status, text, err)
	}
	return string(text)
}

func TestScrapeMatchesGoldenFile(t *testing.T) {
	reg := prometheus.NewRegistry()
	m, p := openExample(t, reg, 1)
	exercise(m, p)
	text := scrape(t, reg)
	text = regexp.MustCompile(`(version|revision)="[^"]*"`).ReplaceAllString(text, `$1="…"`)
	golden.Compare(t, "testdata/metrics.golden", text)
}

func TestMetricsPassPrometheusLint(t *testing.T) {
	reg := prometheus.NewRegistry()
	m, p := openExample(t, reg, 1)
	exercise(m, p)
	var ours []string
	for _, f := range familiesOf(t, reg, "raftdv_") {
		ours = append(ours, f.GetName())
	}

	want := []string{"build_info", "rtt_seconds"}
	for _, f := range slices.Concat(peerFamilies, linkFamilies) {
		want = append(want, f.name)
	}
	for _, name := range want {
		if !slices.Contains(ours, namespace+"_"+name) {
			t.Errorf("metric %s has no value", name)
		}
	}

	problems, err := testutil.GatherAndLint(reg, ours...)
	if err != nil || len(problems) > 0 {
		t.Errorf("%v, %v", problems, err)
	}
}

// One process may run several members that share a peer, as in etcd's integration tests.
func TestTransportsShareRegistry(t *testing.T) {
	reg := prometheus.NewRegistry()
	m1, p1 := openExample(t, reg, 1)
	m3, p3 := openExample(t, reg, 3)
	exercise(m1, p1)
	exercise(m3, p3)
	for _, local := range []string{"1", "3"} {
		if text := scrape(t, reg); !strings.Contains(text, fmt.Sprintf(`raftdv_route{fabric="udp",local=%q,peer="2"} 1`, local)) {
			t.Errorf("route of member %s is missing from\n%s", local, text)
		}
	}
	if text := scrape(t, reg); !strings.Contains(text, `etcd_network_peer_sent_failures_total{To="2"} 4`) {
		// The expected sum consists of two lost frames and two failed snapshots.
		t.Error("etcd's send failures are not the sum over both transports")
	}
	m1.Close()
	text := scrape(t, reg)
	if strings.Contains(text, `local="1"`) || !strings.Contains(text, `local="3"`) {
		t.Errorf("after closing member 1, want only the series of member 3, got\n%s", text)
	}
	m3.Close()
	if left := familiesOf(t, reg, "raftdv_"); len(left) > 0 {
		t.Errorf("%v are still exported after all members were closed", names(left))
	}
}

func TestSecondTransportOfMemberIsRefusedWithoutHarm(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	first, _ := openExample(t, reg, 3)
	second, err := newWithSources(Config{Registry: reg, Local: 3, Links: first.cfg.Links})
	if err == nil || !strings.Contains(err.Error(), "member 3") {
		t.Errorf("New() = %v, want an error that names the member", err)
	}

	exercise(second, second.AddPeer(2, func() int { return 1 }))
	scrape(t, reg) // must not fail on duplicate series
	second.Close()
	if text := scrape(t, reg); !strings.Contains(text, `local="3"`) || !strings.Contains(text, "raftdv_build_info") {
		t.Error("closing the second transport removed series of the first")
	}
}

func TestLinksAreExportedWithoutTransport(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	reg.MustRegister(NewLinks(1, func(visit func(string, fabric.StatsReporter)) { visit("udp", exampleLinks()) }))
	if text := scrape(t, reg); !strings.Contains(text, `raftdv_link_up{fabric="udp",local="1",peer="2"} 1`) {
		t.Errorf("the link is missing from\n%s", text)
	}
}

func TestRemovedPeerSeriesAreDeleted(t *testing.T) {
	reg := prometheus.NewRegistry()
	m, p := openExample(t, reg, 1)
	exercise(m, p)
	p.Close()
	text := scrape(t, reg)
	if strings.Contains(text, `peer="2"`) {
		t.Errorf("series of a removed peer are still exported:\n%s", text)
	}
	if !strings.Contains(text, `etcd_network_active_peers{Local="1",Remote="2"} 0`) {
		t.Error("removed peer is still counted as active")
	}
	p2 := m.AddPeer(2, func() int { return 0 })
	p.Close() // a late Close must not affect the new peer
	if text := scrape(t, reg); !strings.Contains(text, `raftdv_peer_wire_version{local="1",peer="2"} 0`) ||
		strings.Contains(text, "raftdv_messages_total{") {
		t.Errorf("counters of a re-added peer were not reset:\n%s", text)
	}
	p2.Close()
}

func TestEtcdSeriesAreDeletedOnlyIfThePeerStaysRemoved(t *testing.T) {
	reg := prometheus.NewRegistry()
	m, p := openExample(t, reg, 1)
	now := time.Now()
	p.SentBytes(7)
	p.Close()
	m.Sample(now)
	p = m.AddPeer(2, func() int { return 0 })
	m.Sample(now.Add(time.Minute))
	if !strings.Contains(scrape(t, reg), `etcd_network_peer_sent_bytes_total{To="2"} 7`) {
		t.Error("a peer that was removed and added again has lost its counter")
	}

	m.etcd.knownPeers.WithLabelValues("1", "2").Set(0)
	p.Close()
	for _, age := range []time.Duration{sweepUntil / 2, 2 * sweepUntil} {
		m.etcd.sentFailures.WithLabelValues("2").Inc() // One of rafthttp's requests ends late.
		m.Sample(now.Add(age))
		if left := familiesOf(t, reg, "etcd_network_"); len(left) > 0 {
			t.Errorf("%v after the removal, these metrics are left: %v", age, names(left))
		}
	}
	if len(m.removed) > 0 {
		t.Error("the removed peer is never forgotten")
	}
}

func TestActivePeersAreCountedOnce(t *testing.T) {
	n, err := newEtcdNetwork(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	p := n.peer("1", "2")
	for _, on := range []bool{true, true, false, false, true} {
		p.setActive(on)
	}
	if got := testutil.ToFloat64(n.activePeers); got != 1 {
		t.Errorf("active peers = %v, want 1", got)
	}
	if got := testutil.ToFloat64(n.disconnectedPeers); got != 1 {
		t.Errorf("disconnected peers = %v, want 1", got)
	}
}

func TestRTTIsSampledOncePerSecond(t *testing.T) {
	reg := prometheus.NewRegistry()
	m, _ := openExample(t, reg, 1)
	start := time.Now()
	for i := range 30 { // Call Sample repeatedly over three simulated seconds.
		m.Sample(start.Add(time.Duration(i) * 100 * time.Millisecond))
	}
	if text := scrape(t, reg); !strings.Contains(text, `raftdv_rtt_seconds_count{fabric="udp",lane="append",local="1",peer="2"} 3`) {
		t.Errorf("want three samples:\n%s", text)
	}
	if text := scrape(t, reg); !strings.Contains(text,
		`raftdv_rtt_seconds_bucket{fabric="udp",lane="append",local="1",peer="2",le="1e-05"} 0`) ||
		!strings.Contains(text, `raftdv_rtt_seconds_bucket{fabric="udp",lane="append",local="1",peer="2",le="2e-05"} 3`) {
		t.Errorf("20 µs samples are in the wrong bucket:\n%s", text)
	}
}

func TestCountersAreAllocationFreeAndConcurrent(t *testing.T) {
	reg := prometheus.NewRegistry()
	m, p := openExample(t, reg, 1)
	if n := testing.AllocsPerRun(1000, func() {
		p.Sent(raftpb.MsgApp, FormFrame)
		p.Received(raftpb.MsgAppResp, FormRow)
		p.SentBytes(300)
		p.ReceivedBytes(300)
	}); n > 0 {
		t.Errorf("got %v allocations per message, want 0", n)
	}
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			for range 50 {
				exercise(m, p)
				if i == 0 {
					m.AddPeer(fabric.MemberID(5), func() int { return 1 }).Close()
				}
			}
		})
	}
	for range 20 {
		if _, err := reg.Gather(); err != nil {
			t.Error(err)
		}
	}
	wg.Wait()
	if got := p.drops[fabric.LaneAppend][dropTimeout].Load(); got != 200 {
		t.Errorf("%d drops were counted, want 200", got)
	}
}

func TestCountersBeginAtZero(t *testing.T) {
	reg := prometheus.NewRegistry()
	m, err := newWithSources(Config{
		Registry: reg, Local: 1, Links: func(func(string, fabric.StatsReporter)) {}, Order: func() Order { return Order{} },
		Elections: func() (Elections, bool) {
			return Elections{State: election.State{Peers: []election.PeerState{{ID: 2}}}}, true
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	m.AddPeer(2, func() int { return 1 })
	text := scrape(t, reg)
	for _, series := range []string{
		`raftdv_fallbacks_total{local="1",peer="2",reason="timeout"}`, `raftdv_fallbacks_total{local="1",peer="2",reason="too-large"}`,
		`raftdv_election_rounds_count{local="1"}`,
		`raftdv_election_duration_seconds_count{local="1"}`,
		`raftdv_election_detection_seconds_count{local="1"}`,
		`raftdv_election_endorsements_total{local="1",nominee="1"}`, `raftdv_election_endorsements_total{local="1",nominee="2"}`,
		`raftdv_order_not_sent_total{local="1",reason="no-view"}`,
	} {
		if !strings.Contains(text, series+" 0\n") {
			t.Errorf("%s is not exported as 0 before its first event", series)
		}
	}
}

// Values chosen by a peer must not overflow a counter or cause a panic.
func TestCountersTolerateHostileValues(t *testing.T) {
	reg := prometheus.NewRegistry()
	_, p := openExample(t, reg, 1)
	p.Gap(fabric.Gap{Count: math.MaxUint64})
	p.Gap(fabric.Gap{Count: 2})
	p.Refused(200)
	p.Dropped(200, errors.New("unknown error"))
	p.Received(math.MaxInt32, FormRow)
	p.Received(math.MinInt32, FormRow)
	if text := scrape(t, reg); !strings.Contains(text, `etcd_network_peer_received_failures_total{From="2"} 3`) {
		t.Errorf("want 3 receive failures, got:\n%s", text)
	}
}

func TestErrorsMapToNamedReasonLabels(t *testing.T) {
	for err, want := range map[error]dropReason{
		fabric.Lost(fabric.ErrTimeout):                dropTimeout,
		fmt.Errorf("wrapped: %w", fabric.ErrNoCredit): dropNoCredit,
		fabric.ErrLinkDown:                            dropLinkDown,
		fabric.ErrTooLarge:                            dropTooLarge,
		fabric.ErrClosed:                              dropClosed,
		fabric.ErrUnknownPeer:                         dropUnknownPeer,
		errors.New("something else"):                  dropOther,
	} {
		if got := dropReasonOf(err); got != want {
			t.Errorf("%v: %v, want %v", err, got, want)
		}
	}
	for err, want := range map[error]wire.RefuseReason{
		fmt.Errorf("x: %w", wire.ErrBadMessage):                            wire.RefusedMalformed,
		fmt.Errorf("x: %w", wire.ErrMessageVersion):                        wire.RefusedVersion,
		fmt.Errorf("x: %w", fabric.ErrVersion):                             wire.RefusedVersion,
		fmt.Errorf("x: %w", wire.Refused(1, wire.RefusedSender, "reason")): wire.RefusedSender,
	} {
		if got := wire.RefuseReasonOf(err); got != want {
			t.Errorf("%v: %v, want %v", err, got, want)
		}
	}
	seen := map[string]bool{}
	for r := range dropReasons {
		seen["drop "+r.String()] = true
	}
	for r := range wire.RefuseReasons {
		seen["refuse "+r.String()] = true
	}
	if len(seen) != int(dropReasons)+int(wire.RefuseReasons) || seen["drop "] || seen["refuse "] {
		t.Errorf("reason names are empty or duplicated: %v", seen)
	}
	if got := wire.RefuseReasons.String(); !strings.HasPrefix(got, "reason(") {
		t.Errorf("name of an unknown reason = %q, want reason(N)", got)
	}
	for i := range messageTypes - 1 {
		if name := typeName(i); !strings.HasPrefix(name, "Msg") {
			t.Errorf("typeName(%d) = %q, want the prefix Msg", i, name)
		}
	}
	if _, ok := raftpb.MessageType_name[int32(messageTypes-1)]; ok {
		t.Error("raft has message types that messageTypes does not cover")
	}
}

func BenchmarkCountMessage(b *testing.B) {
	links := exampleLinks()
	m, err := newWithSources(Config{
		Registry: prometheus.NewRegistry(),
		Local:    1,
		Fabrics:  []string{"shm", "udp", "stream"},
		Links:    func(visit func(string, fabric.StatsReporter)) { visit("udp", links) },
	})
	if err != nil {
		b.Fatal(err)
	}
	p := m.AddPeer(2, func() int { return 1 })
	b.ReportAllocs()
	for b.Loop() {
		p.Sent(raftpb.MsgApp, FormFrame)
		p.SentBytes(300)
	}
}

// Closing a member's old transport again must not delete the histograms of its new transport.
func TestClosingOldTransportKeepsHistograms(t *testing.T) {
	reg := prometheus.NewRegistry()
	old, _ := openExample(t, reg, 3)
	old.Close()
	again, _ := openExample(t, reg, 3)
	again.cfg.Elections = func() (Elections, bool) { return Elections{}, false }
	again.Election(1, 4, 10*time.Millisecond, 0)
	old.Close()
	if text := scrape(t, reg); !strings.Contains(text, `raftdv_election_term_rise_sum{local="3"} 4`) {
		t.Errorf("the rise of the term is not exported:\n%s", text)
	}
	if text := scrape(t, reg); !strings.Contains(text, `raftdv_election_rounds_count{local="3"} 1`) {
		t.Error("election histogram of the new transport was deleted")
	}
}

// newWithSources is like New, but sets each source that cfg lacks to one that has nothing to report.
func newWithSources(cfg Config) (*Transport, error) {
	if cfg.Health == nil {
		cfg.Health = func() *status.Health { return nil }
	}
	if cfg.Elections == nil {
		cfg.Elections = func() (Elections, bool) { return Elections{}, false }
	}
	if cfg.Placement == nil {
		cfg.Placement = func() *status.Placement { return nil }
	}
	if cfg.Order == nil {
		cfg.Order = func() Order { return Order{} }
	}
	if cfg.Disks == nil {
		cfg.Disks = func() []Disk { return nil }
	}
	if cfg.DataCheck == nil {
		cfg.DataCheck = func() (*status.DataCheck, []fabric.MemberID) { return nil, nil }
	}
	if cfg.Audit == nil {
		cfg.Audit = func() (*status.Audit, []fabric.MemberID) { return nil, nil }
	}
	return New(cfg)
}
