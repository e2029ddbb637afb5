package dataflow

import (
	"errors"
	"fmt"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/raftdv/dv/integration/rig/yamlfile"
)

var validName = regexp.MustCompile(`^[\pL_][\pL\pN_.-]*$`)

// Parse parses a flow in YAML. The file name is used only in errors.
//
// If the flow is invalid, the error has one line of the form "file:line: message" for each
// problem. Parsing stops early only at a YAML syntax error.
func Parse(file string, data []byte) (*Flow, error) {
	var p parser
	switch root, mistake := yamlfile.Parse(data); {
	case mistake != nil:
		p.errorf(mistake.Line, "%s", mistake.Cause)
	case root == nil:
		p.errorf(1, "the file is empty: a flow needs inputs and components")
	default:
		p.parseFlow(root)
	}
	if len(p.problems) == 0 {
		return &p.flow, nil
	}
	slices.SortStableFunc(p.problems, func(a, b problem) int { return a.line - b.line })
	var errs []error
	for _, e := range p.problems {
		errs = append(errs, fmt.Errorf("%s:%d: %s", file, e.line, e.message))
	}
	return nil, errors.Join(errs...)
}

type problem struct {
	line    int
	message string
}

// A parser builds a flow and collects its problems. The methods that read a value return the zero
// value if the node is invalid or nil. A nil node stands for an absent field.
type parser struct {
	flow     Flow
	problems []problem
	from, to []*yaml.Node // the valid stream names in paths
}

func (p *parser) errorf(line int, format string, args ...any) {
	p.problems = append(p.problems, problem{line, fmt.Sprintf(format, args...)})
}

func (p *parser) parseFlow(n *yaml.Node) {
	f := &p.flow
	top := p.fields(n, "inputs components", "injective")
	inputs := p.entries(p.nonempty(top["inputs"]))
	for _, e := range inputs {
		fields := p.fields(e.value, "", "seal sealable")
		in := input{name: e.name.Value, seal: p.key(fields["seal"])}
		for _, k := range p.list(fields["sealable"], "a list of keys, such as [[batch]]") {
			if p.expect(k, yaml.SequenceNode, "a list for each key, such as [[batch]]") {
				in.sealable = append(in.sealable, p.key(k))
			}
		}
		f.inputs = append(f.inputs, in)
	}
	for _, e := range p.entries(p.nonempty(top["components"])) {
		fields := p.fields(e.value, "paths", "replicated order")
		c := &component{
			name:       e.name.Value,
			replicated: p.choice(fields["replicated"], "true", "false") == "true",
			order:      p.choice(fields["order"], "any", orderTotal, orderFixed),
		}
		for _, n := range p.list(fields["paths"], "a list of paths") {
			c.paths = append(c.paths, p.parsePath(n))
		}
		f.components = append(f.components, c)
	}
	for _, n := range p.list(top["injective"], "a list of dependencies") {
		fields := p.fields(n, "from to", "")
		f.injective = append(f.injective, dependency{p.key(fields["from"]), p.key(fields["to"])})
	}
	p.resolveStreams(inputs)
}

func (p *parser) parsePath(n *yaml.Node) *path {
	fields := p.fields(n, "from to type", "gate drops")
	q := &path{
		from:  p.name(fields["from"]),
		to:    p.name(fields["to"]),
		kind:  p.choice(fields["type"], "CR", "CW", "OR", "OW"),
		drops: p.key(fields["drops"]),
		line:  n.Line,
	}
	switch gate := fields["gate"]; {
	case gate == nil:
	case q.confluent():
		p.errorf(gate.Line, "a %s path has no gate: remove the gate, or use OR or OW", q.kind)
	case gate.Value != "*":
		q.gate = p.key(gate)
	}
	if q.from != "" {
		p.from = append(p.from, fields["from"])
	}
	if q.to != "" {
		p.to = append(p.to, fields["to"])
	}
	return q
}

// resolveStreams lists the streams of the flow and checks that they are connected.
func (p *parser) resolveStreams(inputs []entry) {
	f := &p.flow
	for _, e := range inputs {
		f.streams = append(f.streams, e.name.Value)
		if len(p.from) > 0 && !f.consumed(e.name.Value) {
			p.errorf(e.name.Line, "no path reads input %q", e.name.Value)
		}
	}
	for _, n := range p.to {
		if i := slices.Index(f.streams, n.Value); i < 0 {
			f.streams = append(f.streams, n.Value)
		} else if i < len(inputs) {
			p.errorf(n.Line, "a path cannot lead to input %q: use a new stream name", n.Value)
		}
	}
	for _, n := range p.from {
		if len(inputs) > 0 && !slices.Contains(f.streams, n.Value) {
			p.errorf(n.Line, "unknown stream %q: add it to inputs, or add a path that leads to it", n.Value)
		}
	}
}
