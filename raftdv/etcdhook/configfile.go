package etcdhook

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	yaml "go.yaml.in/yaml/v2"

	"github.com/raftdv/dv/internal/base/faults"
)

const (
	// fileKey is the top-level key of the configuration file.
	fileKey = "dv"
	// listenKey is etcd's configuration key for the peer listeners.
	listenKey = "listen-peer-urls"
)

// FromConfigFile reads the settings in etcd's configuration file: those in the top-level map "dv", and the
// top-level keys that are named like the flags. As in etcd, the case of a key does not matter. An unknown, repeated
// or misplaced setting is an error, and the returned error lists all problems. Of etcd's own keys, only
// listen-peer-urls is read.
func FromConfigFile(text []byte) (Settings, error) {
	// Unlike a map, a MapSlice keeps repeated keys.
	var file yaml.MapSlice
	if err := yaml.Unmarshal(text, &file); err != nil {
		return Settings{}, fmt.Errorf("parse: %w", err)
	}

	r := fileReader{
		hasMap: slices.ContainsFunc(file, func(item yaml.MapItem) bool { return keyOf(item) == fileKey }),
		seen:   map[string]bool{},
	}
	for _, item := range file {
		r.readTop(item)
	}
	return r.settings, errors.Join(r.errs...)
}

// A fileReader collects the settings and the problems of one file.
type fileReader struct {
	hasMap   bool // the file has the key fileKey
	seen     map[string]bool
	settings Settings
	errs     faults.List
}

func keyOf(item yaml.MapItem) string { return strings.ToLower(fmt.Sprint(item.Key)) }

// readTop reads a top-level item. etcd ignores unknown keys, so a setting in the wrong place would go unnoticed.
func (r *fileReader) readTop(item yaml.MapItem) {
	key := keyOf(item)
	inner, isMap := item.Value.(yaml.MapSlice)
	_, isOption := findOption(key)

	switch {
	case key == listenKey:
		if urls, _ := item.Value.(string); urls != "" {
			r.settings.SetPeerListener(urls)
		}

	case key == fileKey:
		r.errs.Require(isMap || item.Value == nil, "%s: is %T: write a map of settings", fileKey, item.Value)
		for _, setting := range inner {
			r.read(fileKey+".", keyOf(setting), setting.Value)
		}

	case strings.HasPrefix(key, flagPrefix):
		r.read(flagPrefix, strings.TrimPrefix(key, flagPrefix), item.Value)

	case isOurs(key):
		r.errs = append(r.errs, fmt.Errorf("%s is no key of the file: write a setting like %smode, or in the map %s",
			key, flagPrefix, fileKey))

	case isOption && r.hasMap:
		r.errs = append(r.errs, fmt.Errorf("%s is not in the map %s: indent it", key, fileKey))

	default:
		for _, nested := range inner {
			r.errs.AddIf(isOurs(keyOf(nested)), "%s is in the map %s: remove its indentation", keyOf(nested), key)
		}
	}
}

// isOurs reports whether a key is meant for raftdv, even if it is spelled like a flag or a variable.
func isOurs(key string) bool {
	words := strings.FieldsFunc(strings.TrimPrefix(key, "etcd_"), func(c rune) bool { return strings.ContainsRune("-_.", c) })
	return len(words) > 0 && words[0] == fileKey
}

// read sets the option name, whose key has the given prefix in messages.
func (r *fileReader) read(prefix, name string, value any) {
	key := prefix + name
	if r.seen[name] {
		r.errs = append(r.errs, fmt.Errorf("%s is given twice: keep one", key))
		return
	}
	r.seen[name] = true

	// The name of an unknown option is reported by setBy.
	o, known := findOption(name)
	text, err := o.fromYAML(value)
	if err != nil && known {
		r.errs = append(r.errs, fmt.Errorf("%s: %w", key, err))
		return
	}
	r.errs = append(r.errs, r.settings.setBy(func(o option) string { return prefix + o.name }, key, text))
}

func findOption(name string) (option, bool) {
	i := slices.IndexFunc(options, func(o option) bool { return o.name == name })
	if i < 0 {
		return option{}, false
	}
	return options[i], true
}

// fromYAML converts a YAML value to the equivalent value of the flag. YAML parses an unquoted off as false and an
// unquoted on as true.
func (o option) fromYAML(v any) (string, error) {
	switch v := v.(type) {
	case string:
		return v, nil
	case int, float64:
		if o.arg == numberArg {
			return fmt.Sprint(v), nil
		}
	case bool:
		switch {
		case !v:
			return string(SwitchOff), nil
		case o.acceptsOn():
			return string(SwitchOn), nil
		}
	case []any:
		var parts []string
		for _, e := range v {
			text, ok := e.(string)
			if !ok {
				return "", fmt.Errorf("list element %v is not a string: put it in quotes", e)
			}
			parts = append(parts, text)
		}
		return strings.Join(parts, ","), nil
	}
	return "", fmt.Errorf("value %v has type %T: use a string (durations with their unit, like 1s)", v, v)
}
