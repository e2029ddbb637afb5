package bench

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/measure"
)

// The values of Config.Scheme.
const (
	BothSchemes = "both"
	HTTP        = "http"
	HTTPS       = "https"
)

const (
	defaultSize = 256
	minMembers  = 2
	// warmUp is the share of a measurement before anything is counted.
	warmUp = 0.2
)

// Config says what both benches measure. DefaultTransport and DefaultRaft have usual values.
type Config struct {
	// Ports to compare with rafthttp, of those that Ports returns.
	Ports []string
	// Members are the sizes of the groups.
	Members []int
	// Size of an entry in bytes.
	Size int
	// Scheme is that of the peer URLs: HTTP, HTTPS or BothSchemes. udp and verbs are encrypted with either.
	Scheme string
	// Pairs of measurements for each ratio.
	Pairs int
	// Duration of one measurement, the warm-up included.
	Duration time.Duration
	// Progress is told what is going on.
	Progress func(format string, args ...any)
}

func defaults(scheme string, duration time.Duration) Config {
	ports := portNames(func(p port) bool { return p.isDefault })
	return Config{
		Ports: ports, Members: []int{3, 5}, Size: defaultSize, Scheme: scheme, Pairs: 6, Duration: duration, Progress: func(string, ...any) {},
	}
}

// validate lists all that is wrong, where these sizes are allowed.
func (c *Config) validate(least, most int) (errs []error) {
	bad := func(is bool, format string, args ...any) {
		if is {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	known := Ports()
	all := []string{BothSchemes, HTTP, HTTPS}
	bad(!slices.Contains(all, c.Scheme), "scheme=%q is unknown: use %s", c.Scheme, strings.Join(all, ", "))
	for i, name := range c.Ports {
		bad(!slices.Contains(known, name), "port %q is unknown here: use any of %s", name, strings.Join(known, ", "))
		bad(slices.Contains(c.Ports[:i], name), "port %q is named twice: name it once", name)
	}
	for _, n := range c.Members {
		bad(n < minMembers, "%d members have nobody to send to: use %d or more", n, minMembers)
	}
	bad(c.Size < least || c.Size > most, "entries of %d bytes: use %d to %d", c.Size, least, most)
	bad(c.Pairs < 1, "%d pairs measure nothing: use 1 or more", c.Pairs)
	bad(c.Duration <= 0, "the duration %v measures nothing: it has to be positive", c.Duration)
	return errs
}

// cell is one comparison.
type cell struct {
	port     port
	members  int
	https    bool
	inFlight int // 0: no raft
}

func (c cell) String() string {
	text := fmt.Sprintf("%s, %d members, %s", c.port.name, c.members, schemeName(c.https))
	if c.inFlight > 0 {
		text += fmt.Sprintf(", %d in flight", c.inFlight)
	}
	return text
}

func schemeName(https bool) string {
	if https {
		return HTTPS
	}
	return HTTP
}

func (c *Config) cells(inFlight ...int) (cells []cell) {
	for _, name := range c.Ports {
		p, _ := findPort(name)
		for _, https := range []bool{false, true} {
			if https && c.Scheme == HTTP || !https && c.Scheme == HTTPS {
				continue
			}
			for _, n := range c.Members {
				for _, k := range inFlight {
					cells = append(cells, cell{p, n, https, k})
				}
			}
		}
	}
	return cells
}

// each compares all cells, those for https with certificates.
func (c *Config) each(ctx context.Context, cells []cell, estimate time.Duration, report func(measure.Result), one func(cell, *transport.TLSInfo) (measure.Result, error)) error {
	run := measure.Run{Progress: c.Progress, Estimate: estimate, Report: report}
	return measure.Each(ctx, run, cells, func(cell cell) ([]measure.Result, error) {
		certs, remove, err := certificates(cell.https)
		if err != nil {
			return nil, err
		}
		defer remove()
		r, err := one(cell, certs)
		if err != nil {
			return nil, err
		}
		r.Name = cell.String()
		r.Setting["port"], r.Setting["members"], r.Setting["scheme"], r.Setting["size"] = cell.port.name, cell.members, schemeName(cell.https), c.Size
		return []measure.Result{r}, nil
	})
}

// certificates are nil if none are wanted.
func certificates(wanted bool) (*transport.TLSInfo, func(), error) {
	if !wanted {
		return nil, func() {}, nil
	}
	dir, err := os.MkdirTemp("", "raftdv-bench-")
	if err != nil {
		return nil, nil, err
	}
	remove := func() { os.RemoveAll(dir) }
	info, err := cluster.Certificates(dir)
	if err != nil {
		remove()
		return nil, nil, fmt.Errorf("make certificates: %w", err)
	}
	return &info, remove, nil
}
