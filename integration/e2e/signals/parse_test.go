package signals

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	// failureCounter selects etcd's counters by words, so that it also finds those of later versions. The gRPC codes
	// are those of the alert etcdHighNumberOfFailedGRPCRequests.
	failureCounter = regexp.MustCompile(`^etcd_\w*(fail|slow_|disconnected|leader_changes)` +
		`|^etcd_\w+_(count|total)\{.*(success=false|status=error)` +
		`|^grpc_server_handled_total\{grpc_code=` +
		`(Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded)`)

	// These gauges report a failure while they are 0, and while they are positive.
	badIfZero     = regexp.MustCompile(`^etcd_(server_has_leader|network_active_peers|server_healthcheck)\b`)
	badIfPositive = regexp.MustCompile(`^etcd_debugging_server_alarms|^raftdv_(relay_used|health_cause)\b`)

	bucket = regexp.MustCompile(`^(\w+)_bucket\{(.*?),?le=(.*)\}$`)
	// variable matches the labels that add nothing, or that depend on who is first to notice a fault.
	variable = regexp.MustCompile(`,?\b(local|member|server_id|grpc_code|grpc_service|grpc_type)=[^,}]*`)
	number   = regexp.MustCompile(`\b[0-9]+\b`)
)

// slowBuckets holds, for each histogram on which etcd's monitoring mixin alerts, the bucket that ends nearest to the
// alert's threshold.
var slowBuckets = map[string]string{
	"etcd_network_peer_round_trip_time_seconds": "0.2048",
	"etcd_disk_wal_fsync_duration_seconds":      "0.512",
	"etcd_disk_backend_commit_duration_seconds": "0.256",
}

// A scrape holds the values of one member's series. Their labels have no quotes, and name members instead of IDs.
type scrape map[string]float64

// parseMetrics parses a page of metrics. The buckets of each histogram in slowBuckets become one series that counts
// the slow observations.
func parseMetrics(page string, names *strings.Replacer) scrape {
	values := scrape{}
	for line := range strings.Lines(page) {
		end := strings.LastIndexByte(line, ' ')
		if end < 0 || line[0] == '#' {
			continue
		}
		value, err := strconv.ParseFloat(strings.TrimSpace(line[end:]), 64)
		if err != nil {
			continue
		}

		series := line[:end]
		histogram, _, isBucket := strings.Cut(series, "_bucket{")
		limit, hasAlert := slowBuckets[histogram]
		if isBucket && !hasAlert {
			continue
		}

		series = names.Replace(strings.ReplaceAll(series, `"`, ""))
		if !isBucket {
			values[series] = value
			continue
		}

		parts := bucket.FindStringSubmatch(series)
		slow := fmt.Sprintf("%s{%s} above %s", histogram, parts[2], limit)
		switch parts[3] {
		case "+Inf":
			values[slow] += value
		case limit:
			values[slow] -= value
		}
	}
	return values
}

// metricSignals returns the signals in two consecutive scrapes of a member. Counters do not name the member, because
// it often depends on who wins an election, and alerts add them up.
func metricSignals(member string, before, now scrape) (signals []signal) {
	for series, value := range now {
		var state string
		switch {
		case value > before[series] && (failureCounter.MatchString(series) || strings.Contains(series, " above ")):
			state = "rises"
		case value == 0 && badIfZero.MatchString(series):
			state = "is 0 at " + member
		case value > 0 && badIfPositive.MatchString(series):
			state = "is set at " + member
		default:
			continue
		}

		name := variable.ReplaceAllString(series, "")
		name = strings.NewReplacer("{,", "{", "{}", "").Replace(name)
		signals = append(signals, signal("metric "+name+" "+state))
	}
	return signals
}

// These warnings must come from the same members and name the same peers. Most others depend on who leads.
const (
	proberWarning   = "warning prober detected unhealthy status"
	inactiveWarning = "warning peer became inactive (message send to peer failed)"
)

// logSignals returns the messages of level warn and above in complete lines of a member's log, without their numbers.
func logSignals(member, log string, names *strings.Replacer) (signals []signal) {
	for line := range strings.Lines(log) {
		var entry struct {
			Level, Msg string
			Peer       string `json:"peer-id"`
			RemotePeer string `json:"remote-peer-id"`
		}
		if json.Unmarshal([]byte(line), &entry) != nil || entry.Level == "info" || entry.Level == "debug" {
			continue
		}

		text := "warning " + number.ReplaceAllString(names.Replace(entry.Msg), "N")
		if text == proberWarning || text == inactiveWarning {
			text += " about " + names.Replace(entry.Peer+entry.RemotePeer) + " at " + member
		}
		signals = append(signals, signal(text))
	}
	return signals
}

func TestMetricsOfFailureBecomeSignals(t *testing.T) {
	const before = `# HELP etcd_server_has_leader Whether or not a leader exists.
etcd_server_has_leader 1
etcd_server_proposals_failed_total 3
etcd_network_peer_round_trip_time_seconds_bucket{To="a1",le="0.2048"} 5
etcd_network_peer_round_trip_time_seconds_bucket{To="a1",le="+Inf"} 5
`
	const now = `etcd_server_has_leader 0
etcd_server_proposals_failed_total 3
etcd_server_proposals_applied_total 9
etcd_network_peer_round_trip_time_seconds_bucket{To="a1",le="0.2048"} 5
etcd_network_peer_round_trip_time_seconds_bucket{To="a1",le="+Inf"} 6
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.512"} 7
etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"} 7
etcd_server_request_duration_seconds_count{success="false",type="Put"} 1
etcd_server_request_duration_seconds_count{success="true",type="Put"} 1
raftdv_relay_used{local="b2",peer="a1"} 1
`
	names := strings.NewReplacer("a1", "m1")
	got := metricSignals("m2", parseMetrics(before, names), parseMetrics(now, names))
	slices.Sort(got)

	want := []signal{
		"metric etcd_network_peer_round_trip_time_seconds{To=m1} above 0.2048 rises",
		"metric etcd_server_has_leader is 0 at m2",
		"metric etcd_server_request_duration_seconds_count{success=false,type=Put} rises",
		"metric raftdv_relay_used{peer=m1} is set at m2",
	}
	if !slices.Equal(got, want) {
		t.Errorf("signals = %q, want %q", got, want)
	}
}

func TestWarningsBecomeSignals(t *testing.T) {
	const log = `{"level":"info","msg":"ready"}
{"level":"warn","msg":"a1 stepped down in term 12","term":12}
no JSON
{"level":"error","msg":"failed"}
{"level":"warn","msg":"prober detected unhealthy status","remote-peer-id":"a1"}
`
	got := logSignals("m2", log, strings.NewReplacer("a1", "m1"))
	want := []signal{"warning m1 stepped down in term N", "warning failed", proberWarning + " about m1 at m2"}
	if !slices.Equal(got, want) {
		t.Errorf("signals = %q, want %q", got, want)
	}
}
