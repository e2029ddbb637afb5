package main

import (
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/raftdv/dv/internal/dev/testenv"
)

// The test in this file evaluates every rule and panel twice, on the same random samples. The first Prometheus
// has one cluster and no extra labels. In the second, each target has labels of its own, and another cluster
// has the same addresses, member IDs and names. The results must be equal.

// etcdLabels lists the labels of the metrics that are not in the reference.
var etcdLabels = map[string][]string{
	"up":                                          nil,
	"etcd_server_has_leader":                      nil,
	"etcd_server_is_leader":                       nil,
	"etcd_server_is_learner":                      nil,
	"etcd_server_quota_backend_bytes":             nil,
	"etcd_mvcc_db_total_size_in_bytes":            nil,
	"etcd_mvcc_db_total_size_in_use_in_bytes":     nil,
	"etcd_server_id":                              {"server_id"},
	"etcd_server_proposals_committed_total":       nil,
	"etcd_server_proposals_failed_total":          nil,
	"etcd_server_request_duration_seconds_bucket": {"success", "type", "le"},
	"etcd_disk_wal_fsync_duration_seconds_count":  nil,
	"etcd_disk_wal_fsync_duration_seconds_sum":    nil,
	"grpc_server_handled_total":                   {"grpc_code", "grpc_method"},
}

var (
	memberIDs = []string{"a", "b", "c"}

	// densities holds, for each minute, the probability that a gauge is 1 or that a counter rises. It varies,
	// so that the conditions of the queries both hold and fail.
	densities = []float64{0, 0, 0.03, 0.03, 0.1, 0.1, 0.3, 0.3, 0.3, 0.5, 0.5, 0.7, 0.9, 1}

	// scales holds what a 1 stands for in the metrics that are compared with sizes.
	scales = map[string]int{
		"raftdv_disk_free_bytes":                  1e8,
		"raftdv_disk_free_inodes":                 1000,
		"raftdv_download_wait_seconds":            60,
		"etcd_mvcc_db_total_size_in_use_in_bytes": 1e9,
	}

	selector     = regexp.MustCompile(`\b((?:raftdv|etcd|grpc_server)_\w+|up)(?:{([^}]*)})?`)
	counterName  = regexp.MustCompile(`_(total|sum|count|bucket)$`)
	labelMatcher = regexp.MustCompile(`(\w+)=~?"([^"]*)"`)
	referenceRow = regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (\\w+) \\| ([\\w, ]*) \\|")
)

// metricLabels returns the labels of each metric that a query may use.
func metricLabels(t *testing.T) map[string][]string {
	all := maps.Clone(etcdLabels)
	reference := must(os.ReadFile("../../docs/operators/metrics.md"))(t)
	for _, row := range referenceRow.FindAllStringSubmatch(string(reference), -1) {
		labels := strings.Fields(strings.ReplaceAll(row[3], ",", ""))
		if row[2] == "histogram" {
			all[row[1]+"_sum"] = labels
			all[row[1]+"_count"] = labels
		} else {
			all[row[1]] = labels
		}
	}
	return all
}

// A schema holds the labels of some metrics, each with the values that queries match.
type schema map[string]map[string][]string

func schemaOf(t *testing.T, queries map[string]string) schema {
	known := metricLabels(t)
	s := schema{}
	for title, expr := range queries {
		for _, found := range selector.FindAllStringSubmatch(expr, -1) {
			metric := found[1]
			labels, ok := known[metric]
			if !ok {
				t.Fatalf("%s uses the unknown metric %s", title, metric)
			}

			if s[metric] == nil {
				s[metric] = map[string][]string{}
			}
			for _, label := range labels {
				s[metric][label] = append(s[metric][label], matchedValues(found[2], label)...)
			}
		}
	}
	return s
}

func matchedValues(matchers, label string) []string {
	var values []string
	for _, m := range labelMatcher.FindAllStringSubmatch(matchers, -1) {
		if m[1] == label {
			values = append(values, strings.Split(m[2], "|")...)
		}
	}
	return values
}

// labelSets returns the labels of each series that the member local exports for a metric.
func (s schema) labelSets(metric, local string) []string {
	sets := []string{""}
	for _, label := range slices.Sorted(maps.Keys(s[metric])) {
		values := slices.Compact(slices.Sorted(slices.Values(s[metric][label])))
		switch label {
		case "name":
			continue // The name is added together with the label member.
		case "local", "server_id":
			values = []string{local}
		case "member":
			values = memberIDs
		case "peer":
			values = slices.DeleteFunc(slices.Clone(memberIDs), func(id string) bool { return id == local })
		case "le":
			values = []string{"1", "+Inf"}
		}

		// Any value will do for a label that no query matches, but joins on the label fabric need a real one.
		if len(values) == 0 {
			values = []string{"udp"}
		}

		var longer []string
		for _, value := range values {
			pair := fmt.Sprintf(", %s=%q", label, value)
			if _, hasName := s[metric]["name"]; hasName && label == "member" {
				pair += fmt.Sprintf(`, name="m-%s"`, value)
			}
			for _, set := range sets {
				longer = append(longer, set+pair)
			}
		}
		sets = longer
	}
	return sets
}

type inputSeries struct{ Series, Values string }

// cluster returns random series for the members of a job. In extraLabels, ID stands for the member's ID.
func (s schema) cluster(job, extraLabels string) []inputSeries {
	var all []inputSeries
	for _, metric := range slices.Sorted(maps.Keys(s)) {
		for _, local := range memberIDs {
			// The last member of the first cluster looks like stock etcd to the queries that ask.
			if metric == "raftdv_build_info" && job == "etcd" && local == "c" {
				continue
			}

			for _, labels := range s.labelSets(metric, local) {
				series := fmt.Sprintf("%s{job=%q, instance=%q%s", metric, job, local, labels)
				all = append(all, inputSeries{
					Series: series + strings.ReplaceAll(extraLabels, "ID", local) + "}",
					Values: samples(metric, series, job != "etcd"),
				})
			}
		}
	}
	return all
}

// samples returns the values of a series, which depend only on the arguments. If reversed is set, the series
// is mostly 1 in the minutes in which others are mostly 0.
func samples(metric, series string, reversed bool) string {
	seed := fnv.New64a()
	seed.Write([]byte(series))
	random := rand.New(rand.NewPCG(seed.Sum64(), 0))
	isCounter := counterName.MatchString(metric)

	var values []string
	value := 0
	for _, density := range densities {
		if !isCounter {
			value = 0
		}

		isOne := (random.Float64() < density) != reversed
		if isOne || metric == "etcd_server_id" {
			value++
		}
		values = append(values, strconv.Itoa(value*max(1, scales[metric])))
	}
	return strings.Join(values, " ")
}

// reportedResult matches what promtool prints about a query whose result it did not expect.
var reportedResult = regexp.MustCompile(`(?s)expr: "# query (\d+)\\n.*?\n\s*exp: nil\n\s*got: ([^\n]*)`)

// evaluate returns the result of each query as text. The values are summed over all minutes. A query that has
// no result in any minute is absent.
func evaluate(t *testing.T, queries map[string]string, input []inputSeries) map[string]string {
	titles := slices.Sorted(maps.Keys(queries))
	var tests []map[string]string
	for i, title := range titles {
		// Adding 1 tells a value of 0 from none. Rounding hides the order in which values are added.
		const format = "# query %d\nround(sum_over_time(((%s) + 1)[1h:1m]), 0.001)"
		tests = append(tests, map[string]string{
			"expr":      fmt.Sprintf(format, i, queries[title]),
			"eval_time": fmt.Sprintf("%dm", len(densities)-1),
		})
	}

	file := filepath.Join(t.TempDir(), "test.yaml")
	group := map[string]any{"interval": "1m", "input_series": input, "promql_expr_test": tests}
	if err := os.WriteFile(file, must(yaml.Marshal(map[string]any{"tests": []any{group}}))(t), 0o644); err != nil {
		t.Fatal(err)
	}

	// The file expects no results, so promtool fails and prints them.
	output, _ := exec.CommandContext(t.Context(), "promtool", "test", "rules", file).CombinedOutput()
	if failure := regexp.MustCompile(`(?m)^.*\berr: .*`).Find(output); failure != nil {
		t.Fatalf("a query failed: %s", failure)
	}

	results := map[string]string{}
	for _, m := range reportedResult.FindAllStringSubmatch(string(output), -1) {
		results[titles[must(strconv.Atoi(m[1]))(t)]] = m[2]
	}
	if len(results) == 0 {
		t.Fatalf("promtool printed no results: %s", output)
	}
	return results
}

// panelQuery returns the query that Grafana sends for all members of the job etcd.
func panelQuery(expr string) string {
	return variables{"cluster": "etcd", "member": ".+", "__rate_interval": "2m"}.fill(shipped.expand(expr))
}

// ruleQuery returns a query for the alerts of a rule about the job etcd. An alert about one target's own
// report may keep the target's labels, so these are removed from it.
func ruleQuery(expr string) string {
	const format = `(sum without (zone, node) ((%[1]s) and on (job, instance) up) ` +
		`or (%[1]s) unless on (job, instance) up) and on (job) up{job="etcd"}`
	return fmt.Sprintf(format, shipped.expand(expr))
}

func TestExtraLabelsAndOtherClustersChangeNoRuleOrPanel(t *testing.T) {
	testenv.Require(t, testenv.Programs("promtool")...)

	queries := map[string]string{}
	for _, a := range alerts {
		queries["the rule "+a.name] = ruleQuery(a.expr)
	}
	for _, b := range boards {
		for _, r := range b.rows {
			for _, p := range r.panels {
				for i, q := range p.queries {
					queries[fmt.Sprintf("query %d of the panel %q in %s", i+1, p.title, b.uid)] = panelQuery(q.expr)
				}
			}
		}
	}

	planted := map[string]string{
		"a rule that keeps unknown labels": ruleQuery(`max without (instance, local) (raftdv_audit_exposed) == 1`),
		"a rule that joins two clusters": ruleQuery(
			`raftdv_relay_used == 1 unless on (local) raftdv_order_bypassing == 1`),
		"a panel that keeps unknown labels": panelQuery(`min without (peer) (raftdv_relay_used{CLUSTER})`),
		"a panel that sums two clusters":    panelQuery(`sum(raftdv_relay_used)`),
	}
	maps.Copy(queries, planted)

	s := schemaOf(t, queries)
	const extraLabels = `, zone="zone-ID", node="node-ID"`
	alone := evaluate(t, queries, s.cluster("etcd", ""))
	shared := evaluate(t, queries, slices.Concat(s.cluster("etcd", extraLabels), s.cluster("other", extraLabels)))

	for title := range queries {
		_, isPlanted := planted[title]
		switch same := alone[title] == shared[title]; {
		case alone[title] == "":
			t.Errorf("%s has no result, so the samples do not test it", title)
		case isPlanted && same:
			t.Errorf("the check wrongly accepted %s", title)
		case !isPlanted && !same:
			t.Errorf("the result of %s changed\nfrom %s\nto   %s", title, alone[title], shared[title])
		}
	}
}
