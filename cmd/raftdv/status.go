package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/printable"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/sidecar"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/status"
)

// These exit codes report the verdict. Code 1 means that there is none, and the Go runtime uses 2.
const (
	exitDegraded    = 3
	exitUnavailable = 4
)

// stopRetryInterval is the pause between two inspections for --wait.
const stopRetryInterval = 500 * time.Millisecond

type statusConfig struct {
	adminclient.Config
	details bool
	json    bool
	watch   bool
	// stop is the member that --ok-to-stop names.
	stop string
	// waits is set if --wait was given. wait is its value, which may be zero.
	waits bool
	wait  time.Duration
}

func newStatusCmd() *cobra.Command {
	var cfg statusConfig
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show whether a cluster is healthy, and what to do if it is not",
		Long: `Status prints whether the cluster is healthy, degraded or unavailable, and how many
further failures it tolerates. It then lists each member with its role, its lag in
entries, the time that its disk takes to sync, and what is wrong with it. A line on the
features of etcd-dv follows, and then each problem with advice. The members may run
etcd-dv, stock etcd, or a mixture, or be raftdv.Nodes.

The exit status is 0 if the cluster is healthy, 3 if it is degraded, 4 if it is
unavailable, 1 if status could not find out, and 64 if the command line is wrong.
With --ok-to-stop, it is 0 if the other voters include a majority that works and is
directly connected, and otherwise 1. A voter that is about to exit for lack of disk space
does not count, and what status cannot establish counts as no. It is also 1 if the member
is known to lack the connections or the disk space for its return. The answer may miss a
fault of the last ten seconds. It holds for one member at a time. With --wait, a stock
member notices only cuts of five seconds, and the command may outlast --wait.

One endpoint is enough. After the first answer, status waits for the other members for a
fifth of the timeout. Pass the endpoints of all Nodes, which advertise none. Sidecars and
other users of the library get no verdict: status prints their details, and fails if any
of them does not respond.

With --watch, status needs client URLs of etcd-dv, and reconnects if a member fails. It
prints changes of health, routes, links, elections and the order, each with its time on
the member's clock.

See docs/operators/monitoring.md for the output, and maintenance.md for --ok-to-stop.`,
		Example: "  raftdv status --ok-to-stop=etcd2 --wait=2m",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.waits = cmd.Flags().Changed("wait")

			// An unset variable in a script must not turn the question into another one.
			asksToStop := cmd.Flags().Changed("ok-to-stop") || cfg.waits
			if asksToStop && cfg.stop == "" {
				return cli.Usage(errors.New("no member to ask about: pass its name or ID to --ok-to-stop"))
			}
			return runStatus(cmd.Context(), cfg, cmd.OutOrStdout())
		},
	}

	f := cmd.Flags()
	adminclient.AddFlags(f, &cfg.Config, "client URLs of the members to query")
	f.BoolVar(&cfg.details, "details", false, "also print the transport state of the member at each endpoint")
	adminclient.AddFormatFlags(cmd, &cfg.json, "print the verdict, its grounds and the endpoints' states as JSON")
	f.BoolVar(&cfg.watch, "watch", false, "keep running and print events; with --json, print one object per line")
	f.StringVar(&cfg.stop, "ok-to-stop", "", "succeed only if writes would continue without this `member` (name or ID)")
	f.DurationVar(&cfg.wait, "wait", 0, "with --ok-to-stop, wait this long for ten unbroken seconds of yes to begin")
	cmd.MarkFlagsMutuallyExclusive("watch", "ok-to-stop")
	return cmd
}

// statusJSON is the output of --json.
type statusJSON struct {
	// Verdict hides the field of Assessment, so that it comes first and is never absent.
	Verdict survey.Verdict `json:"verdict"`
	// OKToStop is nil without --ok-to-stop. Refusal says why it is false, and Caveats what a yes leaves open.
	OKToStop *bool    `json:"ok_to_stop,omitempty"`
	Refusal  string   `json:"refusal,omitempty"`
	Caveats  []string `json:"caveats,omitempty"`
	// Assessment is nil if the endpoints are not those of one etcd cluster.
	*survey.Assessment
	Endpoints []endpointStatus `json:"endpoints"`
}

// endpointStatus is the response of one endpoint.
type endpointStatus struct {
	Endpoint string          `json:"endpoint"`
	Error    string          `json:"error,omitempty"`
	Members  []status.Member `json:"members"`
	Sidecar  *sidecar.State  `json:"sidecar,omitempty"`
}

// givenEndpoints returns the responses of the endpoints that the user has given.
func givenEndpoints(a *survey.Assessment) (all []endpointStatus) {
	for _, answer := range a.Answers() {
		if answer.Discovered {
			continue
		}

		// The JSON has an empty list for an endpoint without members, not null.
		e := endpointStatus{
			Endpoint: answer.Endpoint,
			Error:    netstatus.ErrorText(answer.Err),
			Members:  append([]status.Member{}, answer.States...),
			Sidecar:  answer.Sidecar,
		}
		all = append(all, e)
	}
	return all
}

// endpointErrors returns the errors of the given endpoints.
func endpointErrors(a *survey.Assessment) error {
	var errs []error
	for _, answer := range a.Answers() {
		if answer.Err != nil && !answer.Discovered {
			errs = append(errs, fmt.Errorf("%s: %w", answer.Endpoint, answer.Err))
		}
	}
	return errors.Join(errs...)
}

func runStatus(ctx context.Context, cfg statusConfig, w io.Writer) error {
	client, err := adminclient.New(cfg.Config)
	if err != nil {
		return cli.Usage(err)
	}
	defer client.Close()
	collector := survey.NewCollector(client)
	collector.CheckConnections = cfg.waits
	defer collector.Close()
	inspect := newInspector(collector)

	switch {
	case cfg.watch:
		watch := &watcher{Client: client, details: cfg.details, json: cfg.json, w: w}
		return watch.run(ctx, collector)
	case cfg.stop != "":
		return runOKToStop(ctx, cfg, inspect, w)
	}

	a, err := inspect(ctx)
	if err != nil {
		return writeUnknown(w, cfg, a, err)
	}
	if err := writeAll(w, cfg, a, nil); err != nil {
		return err
	}
	return verdictError(a)
}

// An inspector inspects a cluster once. After an error, only the answers in the assessment are valid.
type inspector func(context.Context) (*survey.Assessment, error)

func newInspector(collector *survey.Collector) inspector {
	return func(ctx context.Context) (*survey.Assessment, error) {
		a := collector.Inspect(ctx)
		if err := endpointErrors(a); errors.Is(err, survey.ErrOtherCluster) {
			return a, errors.Join(err, twinErrors(a))
		}
		return a, ctx.Err()
	}
}

// twinErrors describes the empty twins that explain why the endpoints belong to several clusters.
func twinErrors(a *survey.Assessment) error {
	var errs []error
	for _, p := range append(a.ForeignTwins(), a.EmptyTwin()) {
		if p != nil {
			errs = append(errs, fmt.Errorf("%s. %s See %s", p.Text(), p.Advice, p.Runbook))
		}
	}
	return errors.Join(errs...)
}

// runOKToStop prints the answer for a yes. For a no, it prints the whole report, which has the advice.
func runOKToStop(ctx context.Context, cfg statusConfig, inspect inspector, w io.Writer) error {
	// The deadline applies only to refusals, so a streak that has begun in time may finish after it.
	deadline := time.Now().Add(cfg.wait)
	streak := survey.Streak{Asked: time.Now()}
	for {
		a, err := inspect(ctx)
		if err != nil {
			return writeUnknown(w, cfg, a, err)
		}

		complete := true
		var refusal error
		if cfg.waits {
			complete, refusal = streak.Add(a, cfg.stop)
		} else {
			refusal = a.CheckStop(cfg.stop)
		}

		givesUp := errors.Is(refusal, survey.ErrFinal) || !time.Now().Before(deadline)
		switch {
		case refusal == nil && complete:
			return writeYes(w, cfg, a)
		case refusal != nil && givesUp:
			return writeNo(w, cfg, a, refusal)
		}

		if !chans.Await(ctx, time.After(stopRetryInterval)) {
			return ctx.Err()
		}
	}
}

func writeYes(w io.Writer, cfg statusConfig, a *survey.Assessment) error {
	if cfg.json {
		return writeAll(w, cfg, a, nil)
	}

	_, err := fmt.Fprintf(w, "ok to stop %s: the other voters include a connected, working majority\n", cfg.stop)
	for _, caveat := range a.StopCaveats(cfg.stop) {
		fmt.Fprintln(w, caveat)
	}
	return err
}

// writeNo prints the report, and returns the answer as an error. It also ends a report that goes elsewhere than the
// errors with that answer.
func writeNo(w io.Writer, cfg statusConfig, a *survey.Assessment, refusal error) error {
	answer := fmt.Errorf("not ok to stop %s: %w", cfg.stop, refusal)
	err := writeAll(w, cfg, a, refusal)
	if !cfg.json && !isStderr(w) {
		writeParagraph(w, []string{answer.Error()})
	}
	return errors.Join(err, answer)
}

// isStderr reports whether w leads to the same terminal, pipe or file as the standard error.
func isStderr(w io.Writer) bool {
	if p, ok := w.(printable.Writer); ok {
		w = p.To
	}
	f, ok := w.(*os.File)
	if !ok {
		return false
	}

	own, ownErr := f.Stat()
	stderr, err := os.Stderr.Stat()
	return ownErr == nil && err == nil && os.SameFile(own, stderr)
}

// writeUnknown returns the error of a failed inspection. With --json, it first prints an object, because a script
// can mistake empty output for a yes.
func writeUnknown(w io.Writer, cfg statusConfig, a *survey.Assessment, failure error) error {
	if !cfg.json {
		return failure
	}

	out := statusJSON{Verdict: survey.Unknown, Endpoints: givenEndpoints(a)}
	if cfg.stop != "" {
		out.OKToStop = new(false)
		out.Refusal = failure.Error()
	}
	return errors.Join(failure, writeJSON(w, out))
}

// verdictError returns the error that makes the process exit with the verdict's code.
func verdictError(a *survey.Assessment) error {
	// Without a verdict, no endpoint can speak for another, so each one that has failed is an error.
	if !hasVerdict(a) {
		return endpointErrors(a)
	}

	err := fmt.Errorf("the cluster is %s", a.Verdict)
	switch a.Verdict {
	case survey.Healthy:
		return nil
	case survey.Degraded:
		return cli.Exit(exitDegraded, err)
	case survey.Unavailable:
		return cli.Exit(exitUnavailable, err)
	}
	return errors.New("the state of the cluster is unknown")
}

// hasVerdict returns false if the endpoints are not those of etcd members or Nodes.
func hasVerdict(a *survey.Assessment) bool {
	return a.Verdict != survey.Unknown || !slices.ContainsFunc(givenEndpoints(a), neverReportsHealth)
}

// neverReportsHealth reports whether the endpoint is a sidecar, or a running member without health.
func neverReportsHealth(e endpointStatus) bool {
	return e.Sidecar != nil || slices.ContainsFunc(e.Members, func(m status.Member) bool { return m.Health == nil })
}

// writeAll prints the whole report. refusal is nil unless the answer to --ok-to-stop is no.
func writeAll(w io.Writer, cfg statusConfig, a *survey.Assessment, refusal error) error {
	if !cfg.json {
		return writeReport(w, a, cfg.details, time.Now())
	}

	out := statusJSON{Verdict: a.Verdict, Endpoints: givenEndpoints(a)}
	if hasVerdict(a) {
		out.Assessment = a
	}
	if cfg.stop != "" {
		out.OKToStop = new(refusal == nil)
	}
	if cfg.stop != "" && refusal == nil {
		out.Caveats = a.StopCaveats(cfg.stop)
	}
	out.Refusal = netstatus.ErrorText(refusal)
	return writeJSON(w, out)
}
