package storm

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/simulate"
	"github.com/raftdv/dv/integration/storm/presets"
)

// stepKeys lists the keys of a step.
var stepKeys = []struct{ name, about string }{
	{name: "fault", about: "The fault to inject."},
	{name: "target", about: "The members or links that it strikes."},
	{name: "at", about: "When it begins, counted from the end of the warm-up. Default 0s."},
	{name: "for", about: "How long it lasts. By default, it lasts until the end."},
	{name: "vary", about: "The most by which each injection is randomly longer or shorter."},
	{name: "every", about: "The period with which it is repeated. By default, it happens once."},
	{name: "count", about: "The most repetitions, or the number of nominees to strike."},
	{name: "phase", about: "When it strikes the nominee. Default campaign."},
	{name: "delay", about: "The added time, for the faults delay and slow-disk."},
	{name: "loss", about: "The probability of a loss, for the fault loss."},
	{name: "jitter", about: "The most by which the fault delay varies between packets."},
	{name: "share", about: "The share of packets, for the faults that name it."},
	{name: "limit", about: "The bits, bytes or datagrams, for the faults that name it."},
}

// noFault is the fault of a step that does nothing.
const noFault = "none"

var (
	wordInName   = regexp.MustCompile(`[a-z][a-z0-9_]*`)
	variableName = regexp.MustCompile(`^` + wordInName.String() + `$`)
)

// variables completes the dimensions with the other keys of the matrix.
func (p *parser) variables(root *yaml.Node) {
	s := p.spec
	s.dimensions = slices.Clone(dimensions)

	_, matrix := entry(root, "matrix")
	for key := range keysOf(matrix) {
		name := key.Value
		where := join("matrix", name)

		switch {
		case indexOf(dimensions, name) >= 0:
			continue
		case !usesVariable(root, name):
			p.problem(key, where, "unknown key: use any of %s, "+
				"or write $%s as a whole value in any of %s",
				strings.Join(namesOf(dimensions), ", "), name, strings.Join(keysWithVariables, ", "))
		case !variableName.MatchString(name):
			p.problem(key, where, "invalid name for a variable: use lowercase letters, digits and underscores")
		case slices.Contains(s.header(), name):
			p.problem(key, where, "the results have a column of this name: rename the variable")
		}
		s.dimensions = append(s.dimensions, dimension{name: name, about: "variable"})
	}
}

// keysWithVariables lists the keys of a scenario under which variables are replaced.
var keysWithVariables = []string{"timeline", "workload", "sites", "distances", "first_leader", "priorities"}

func usesVariable(root *yaml.Node, name string) bool {
	return slices.ContainsFunc(keysWithVariables, func(key string) bool {
		_, value := entry(root, key)
		return mentions(value, "$"+name)
	})
}

// mentions reports whether n, which may be nil, contains the given scalar.
func mentions(n *yaml.Node, value string) bool {
	if n == nil {
		return false
	}
	return n.Value == value || slices.ContainsFunc(n.Content, func(c *yaml.Node) bool { return mentions(c, value) })
}

// timelines gives each cell its workload, its first leader, its distances, its priorities and its timeline.
func (p *parser) timelines(root *yaml.Node) {
	_, workload := entry(root, "workload")

	for i := range p.spec.Cells {
		c := &p.spec.Cells[i]

		r := cellReader{cell: c, mapping: workload}
		c.Rate = r.integer("rate", defaultRate, 1, maxRate)
		c.Size = r.integer("size", defaultSize, simulate.MinWriteSize, maxSize)
		p.reportKeys(workload, c, "workload", r.err)

		c.FirstLeader = p.firstLeader(root, c)
		topology := p.topology(root, c)
		if topology == nil {
			continue // The steps may refer to the invalid sites.
		}
		c.Distances = topology.Distances
		c.Priorities = p.priorities(root, c, topology)

		preset := presets.Named(c.Value("fault"))
		preset.Heartbeat = c.time("heartbeat")
		for _, step := range preset.Timeline(topology.Members) {
			c.Timeline = append(c.Timeline, step)
			p.report(p.listed("fault", c), "preset "+preset.Name, step.Validate(topology.Members, p.spec.Duration))
		}
		for k, step := range stepsOf(root) {
			p.reportKeys(step, c, fmt.Sprintf("timeline[%d]", k), c.addStep(step, topology, p.spec.Duration))
		}
	}
}

func stepsOf(scenario *yaml.Node) []*yaml.Node {
	if _, list := entry(scenario, "timeline"); list != nil {
		return list.Content
	}
	return nil
}

// addStep appends a step to the cell's timeline, which lasts for the given duration.
func (c *Cell) addStep(mapping *yaml.Node, topology *timeline.Topology, duration time.Duration) error {
	r := cellReader{cell: c, mapping: mapping}
	step := timeline.Step{
		Fault:  timeline.Fault(r.text("fault")),
		Target: topology.Resolve(timeline.Target(r.text("target"))),
		At:     r.duration("at"),
		For:    r.duration("for"),
		Every:  r.duration("every"),
		Count:  r.integer("count", 0, 0, int(maxDuration/timeline.MinEvery)),
		Phase:  timeline.Phase(r.text("phase")),
		Delay:  r.duration("delay"),
		Loss:   r.number("loss"),
		Vary:   r.duration("vary"),
		Jitter: r.duration("jitter"),
		Share:  r.number("share"),
		Limit:  r.integer("limit", 0, 1, math.MaxInt),
	}
	if r.err != nil {
		return r.err
	}

	// A fault of size zero is omitted, so that a sweep can begin with the undisturbed cluster.
	if step.Fault == noFault || slices.ContainsFunc([]string{"for", "count", "delay", "loss", "share"}, r.isZero) {
		return nil
	}

	c.Timeline = append(c.Timeline, step)
	return step.Validate(c.int("members"), duration)
}

// A cellReader reads the values of a mapping, and replaces each variable with its value in a cell.
type cellReader struct {
	cell    *Cell
	mapping *yaml.Node // may be nil
	err     error      // lists all invalid values
}

// invalid records a problem of the key's value.
func (r *cellReader) invalid(key, format string, args ...any) {
	r.err = errors.Join(r.err, &timeline.KeyError{Key: key, Message: key + ": " + fmt.Sprintf(format, args...)})
}

// invalidVariable records a problem of the variable that the key refers to, whatever its value.
func (r *cellReader) invalidVariable(key, format string, args ...any) {
	message := key + ": " + fmt.Sprintf(format, args...)
	r.err = errors.Join(r.err, &timeline.KeyError{Key: key, Unwanted: true, Message: message})
}

// text returns "" if the key is absent or invalid.
func (r *cellReader) text(key string) string {
	value := text(r.mapping, key)
	name, isVariable := strings.CutPrefix(value, "$")
	switch {
	case !isVariable:
		return value
	case name == "loss" || name == "fault":
		r.invalidVariable(key, "the dimension %s has an effect of its own: give the variable another name", name)
		return ""
	case !variableName.MatchString(name):
		example := cmp.Or(wordInName.FindString(strings.ToLower(name)), "length")
		r.invalidVariable(key, "%q is no variable: write $ and a name from the matrix, like $%s", value, example)
		return ""
	case r.cell.Value(name) == "":
		r.invalidVariable(key, "the variable %s has no values: list them in the matrix, like %s: [...]", value, name)
	}
	return r.cell.Value(name)
}

func (r *cellReader) isZero(key string) bool {
	x, ok := magnitude(r.text(key))
	return ok && x == 0
}

func (r *cellReader) duration(key string) time.Duration {
	value := cmp.Or(r.text(key), "0s")
	d, err := time.ParseDuration(value)
	if err != nil || d < 0 || d > maxDuration {
		r.invalid(key, "%q: use a duration of up to %v, like 1.5s or 200ms", value, maxDuration)
	}
	return d
}

func (r *cellReader) number(key string) float64 {
	value := cmp.Or(r.text(key), "0")
	x, err := strconv.ParseFloat(value, 64)
	if err != nil {
		r.invalid(key, "%q: use a number, like 0.1", value)
	}
	return x
}

func (r *cellReader) integer(key string, usual, least, most int) int {
	value := r.text(key)
	if value == "" {
		return usual
	}

	n, err := strconv.Atoi(canonical(value))
	if err != nil || n < least || n > most {
		r.invalid(key, "%q: use an integer from %d to %d", value, least, most)
	}
	return n
}
