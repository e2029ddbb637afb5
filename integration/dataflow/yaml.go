package dataflow

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// expect reports whether n is present and has the given kind, which want describes to the user.
func (p *parser) expect(n *yaml.Node, kind yaml.Kind, want string) bool {
	switch {
	case n == nil:
	case n.Kind == yaml.AliasNode:
		p.errorf(n.Line, "YAML aliases are not supported: repeat the value")
	case n.Kind != kind:
		p.errorf(n.Line, "expected %s", want)
	default:
		return true
	}
	return false
}

func isNull(n *yaml.Node) bool { return n != nil && n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// nonempty returns n, unless n is null or an empty collection.
func (p *parser) nonempty(n *yaml.Node) *yaml.Node {
	if isNull(n) || n != nil && n.Kind&(yaml.MappingNode|yaml.SequenceNode) != 0 && len(n.Content) == 0 {
		p.errorf(n.Line, "expected at least one entry")
		return nil
	}
	return n
}

type entry struct{ name, value *yaml.Node }

// entries reads a mapping from distinct names to values. It treats null as an empty mapping.
func (p *parser) entries(n *yaml.Node) []entry {
	if isNull(n) || !p.expect(n, yaml.MappingNode, "a mapping of the form name: value") {
		return nil
	}
	var all []entry
	lines := map[string]int{}
	for pair := range slices.Chunk(n.Content, 2) {
		name := p.name(pair[0])
		if first, ok := lines[name]; ok {
			p.errorf(pair[0].Line, "%q is already defined on line %d", name, first)
		} else if name != "" {
			lines[name] = pair[0].Line
		}
		all = append(all, entry{pair[0], pair[1]})
	}
	return all
}

// fields reads a mapping with the given field names, which are separated by spaces. The node must
// not be nil.
func (p *parser) fields(n *yaml.Node, required, optional string) map[string]*yaml.Node {
	known := strings.Fields(required + " " + optional)
	fields := map[string]*yaml.Node{}
	for _, e := range p.entries(n) {
		if !slices.Contains(known, e.name.Value) {
			p.errorf(e.name.Line, "unknown field %q: use one of %s", e.name.Value, strings.Join(known, ", "))
		}
		fields[e.name.Value] = e.value
	}
	for name := range strings.FieldsSeq(required) {
		if fields[name] == nil && (n.Kind == yaml.MappingNode || isNull(n)) {
			p.errorf(n.Line, "missing field %q", name)
		}
	}
	return fields
}

// list reads a nonempty sequence.
func (p *parser) list(n *yaml.Node, want string) []*yaml.Node {
	if !p.expect(p.nonempty(n), yaml.SequenceNode, want) {
		return nil
	}
	return n.Content
}

// name reads the name of a field, stream, component or attribute.
func (p *parser) name(n *yaml.Node) string {
	if !p.expect(n, yaml.ScalarNode, "a name") {
		return ""
	}
	if !validName.MatchString(n.Value) {
		p.errorf(n.Line, "invalid name %q: start with a letter, and use only letters, digits, '_', '.' and '-'", n.Value)
		return ""
	}
	return n.Value
}

// choice reads one of the given values.
func (p *parser) choice(n *yaml.Node, values ...string) string {
	want := "one of " + strings.Join(values, ", ")
	if !p.expect(n, yaml.ScalarNode, want) {
		return ""
	}
	if !slices.Contains(values, n.Value) {
		p.errorf(n.Line, "invalid value %q: use %s", n.Value, want)
		return ""
	}
	return n.Value
}

// key reads a nonempty list of distinct attributes.
func (p *parser) key(n *yaml.Node) Key {
	var k Key
	for _, item := range p.list(n, "a list of attributes, such as [batch]") {
		if name := p.name(item); k.has(name) {
			p.errorf(item.Line, "duplicate attribute %q", name)
		} else if name != "" {
			k = append(k, name)
		}
	}
	slices.Sort(k)
	return k
}
