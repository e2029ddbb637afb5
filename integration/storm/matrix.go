package storm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/raftdv/dv/fabric/sim"
)

// minElectionTicks is the minimum election timeout in heartbeats. Raft requires more than one, and
// etcd requires five.
const minElectionTicks = 5

// matrix expands the specification's matrix into all combinations of parameter values, omitting
// those that its exclude list matches. The first parameter varies slowest.
func (p *parser) matrix(root *yaml.Node) {
	_, m := entry(root, "matrix")
	dimensions := p.spec.dimensions
	values := make([][]string, len(dimensions))
	size := 1
	for i := range dimensions {
		d := &dimensions[i]
		values[i] = []string{d.defaultValue}
		if _, v := entry(m, d.name); v != nil {
			values[i] = p.values(v, join("matrix", d.name), d)
			p.rememberSpellings(v, d)
		}
		if size *= max(len(values[i]), 1); size > maxCells {
			p.problem(m, "matrix", "more than %d parameter combinations: remove some values", maxCells)
			return
		}
	}
	out := p.exclusions(root)
	for i := range size {
		c := Cell{dimensions: dimensions, values: make([]string, len(dimensions))}
		for d, rest := len(dimensions)-1, i; d >= 0; d-- {
			if len(values[d]) == 0 {
				return // p.values has already reported the problem
			}
			c.values[d] = values[d][rest%len(values[d])]
			rest /= len(values[d])
		}
		taken := false
		// Do not stop at the first match, because every matching exclude entry must be marked as
		// used.
		for k := range out {
			taken = out[k].matches(&c) || taken
		}
		if !taken {
			p.spec.Cells = append(p.spec.Cells, c)
		}
	}
	p.checkCombinations(root, m, out)
}

// values returns the values that the YAML node v lists for parameter d, in their canonical
// spelling.
func (p *parser) values(v *yaml.Node, where string, d *dimension) (all []string) {
	list := elements(v)
	for i, v := range list {
		at := where
		if len(list) > 1 {
			at = fmt.Sprintf("%s[%d]", where, i)
		}
		text, err := d.parse(v.Value)
		switch {
		case err != nil:
			p.problem(v, at, "%q: use %s", v.Value, d.allowed())
		case slices.Contains(all, text): // two spellings of one value, such as 100ms and 0.1s
			p.problem(v, at, "duplicate value %q", v.Value)
		default:
			all = append(all, text)
		}
	}
	return all
}

// elements returns the elements of a list, or else the node itself.
func elements(n *yaml.Node) []*yaml.Node {
	if n.Kind == yaml.SequenceNode {
		return n.Content
	}
	return []*yaml.Node{n}
}

// rememberSpellings records where and how the matrix lists the values of a dimension.
func (p *parser) rememberSpellings(values *yaml.Node, d *dimension) {
	d.labels = map[string]string{}
	for _, v := range elements(values) {
		value, _ := d.parse(v.Value) // p.values reports the error.
		p.matrixValues[[2]string{d.name, value}] = v
		if words := strings.Fields(v.Value); len(words) > 1 {
			d.labels[value] = strings.Join(words, " ")
		}
	}
}

// An exclusion is an entry of the specification's exclude list. It matches a parameter combination
// if each parameter that it names has one of the listed values. The field used is set after the
// first match.
type exclusion struct {
	values map[int][]string
	used   *bool
}

func (x *exclusion) matches(c *Cell) bool {
	for d, values := range x.values {
		if !slices.Contains(values, c.values[d]) {
			return false
		}
	}
	*x.used = true
	return true
}

func (p *parser) exclusions(root *yaml.Node) (all []exclusion) {
	_, list := entry(root, "exclude")
	if list == nil {
		return nil
	}
	for i, n := range list.Content {
		x := exclusion{map[int][]string{}, new(bool)}
		for k := 0; k < len(n.Content); k += 2 {
			name := n.Content[k].Value
			where := fmt.Sprintf("exclude[%d].%s", i, name)
			d := indexOf(p.spec.dimensions, name)
			if d < 0 {
				p.problem(n.Content[k], where, "%v", p.spec.unknownDimension(name))
				continue
			}
			x.values[d] = p.values(n.Content[k+1], where, &p.spec.dimensions[d])
		}
		all = append(all, x)
	}
	return all
}

// checkCombinations validates the constraints that involve more than one value.
func (p *parser) checkCombinations(root, m *yaml.Node, out []exclusion) {
	_, list := entry(root, "exclude")
	if len(p.spec.Cells) == 0 && len(p.problems) == 0 {
		p.problem(m, "matrix", "all parameter combinations are excluded: remove some exclusions")
	}
	for i := range out {
		if !*out[i].used {
			p.problem(list.Content[i], fmt.Sprintf("exclude[%d]", i), "the exclusion matches no parameter combination")
		}
	}
	for i := range p.spec.Cells {
		c := &p.spec.Cells[i]
		say := func(dimension, format string, args ...any) {
			p.problem(cmp.Or(p.listed(dimension, c), m), join("matrix", dimension), format, args...)
		}

		if m, err := sim.ModelByName(c.Value("link")); err == nil && m.Medium.Lossless && c.float("loss") > 0 {
			say("loss", "%s is invalid for the lossless link %s: exclude the combination", c.Value("loss"), m.Name)
		}

		heartbeat, election := c.time("heartbeat"), c.time("election")
		if election%heartbeat != 0 || election < minElectionTicks*heartbeat {
			say("election", "%v with a heartbeat of %v: the election timeout must be a multiple of the heartbeat and "+
				"at least %d times as long; change the values or exclude the combination",
				election, heartbeat, minElectionTicks)
		}
	}
}
