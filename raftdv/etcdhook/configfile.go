package etcdhook

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	yaml "go.yaml.in/yaml/v2"

	"github.com/raftdv/dv/internal/base/errlist"
)

const (
	// fileKey is the top-level key of the configuration file.
	fileKey = "dv"
	// listenKey is etcd's configuration key for the peer listeners.
	listenKey = "listen-peer-urls"
	// securitySuffix ends the keys of etcd's own maps.
	securitySuffix = "-transport-security"
)

// FromConfigFile reads the settings in etcd's configuration file: those in the top-level map "dv", and the
// top-level keys that are named like the flags. As in etcd, the case of a key does not matter. An unknown, repeated
// or misplaced setting is an error, and the returned error lists all problems. Of etcd's own keys, only
// listen-peer-urls is read.
func FromConfigFile(text []byte) (Settings, error) {
	// A MapSlice keeps repeated keys, and a map gets the keys that "<<" merges in.
	var file yaml.MapSlice
	var merged map[any]any
	if err := cmp.Or(yaml.Unmarshal(text, &file), yaml.Unmarshal(text, &merged)); err != nil {
		return Settings{}, fmt.Errorf("parse: %w", err)
	}
	file = withMerged(file, merged)

	r := fileReader{
		hasMap: slices.ContainsFunc(file, func(item yaml.MapItem) bool { return keyOf(item) == fileKey }),
		seen:   map[string]bool{},
	}
	for _, item := range file {
		r.readTop(item)
	}
	r.checkLaterDocuments(text)
	return r.settings, errors.Join(r.errs...)
}

// withMerged adds to written the keys that only merged has, at every level. Both describe the same YAML map.
func withMerged(written yaml.MapSlice, merged map[any]any) yaml.MapSlice {
	// The map has the value of the last occurrence of a key.
	last := map[any]int{}
	for i, item := range written {
		last[item.Key] = i
	}

	var added yaml.MapSlice
	for key, value := range merged {
		i, isWritten := last[key]
		inner, isMap := value.(map[any]any)

		switch {
		case !isWritten && isMap:
			added = append(added, yaml.MapItem{Key: key, Value: withMerged(nil, inner)})
		case !isWritten:
			added = append(added, yaml.MapItem{Key: key, Value: value})
		case isMap:
			own, _ := written[i].Value.(yaml.MapSlice)
			written[i].Value = withMerged(own, inner)
		}
	}

	slices.SortFunc(added, func(a, b yaml.MapItem) int { return cmp.Compare(keyOf(a), keyOf(b)) })
	return append(written, added...)
}

// A fileReader collects the settings and the problems of one file.
type fileReader struct {
	hasMap   bool // the file has the key fileKey
	seen     map[string]bool
	settings Settings
	errs     errlist.List
}

// keyOf returns a key in lower case. A file that was joined from several can have a byte-order mark before any key.
func keyOf(item yaml.MapItem) string {
	return strings.ToLower(strings.TrimPrefix(fmt.Sprint(item.Key), "\ufeff"))
}

// checkLaterDocuments reports settings outside the file's first YAML document.
func (r *fileReader) checkLaterDocuments(text []byte) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for first := true; ; first = false {
		var document yaml.MapSlice
		if decoder.Decode(&document) != nil {
			return // The file has ended, or goes on with text that etcd ignores too.
		}
		for _, item := range document {
			r.errs.AddIf(!first && isOurs(keyOf(item)),
				"%s follows a line ---, where etcd stops reading: remove that line", keyOf(item))
		}
	}
}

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
			name := keyOf(nested)
			_, isOption := findOption(name)
			r.errs.AddIf(isOurs(name), "%s is in the map %s: remove its indentation", name, key)
			r.errs.AddIf(isOption && strings.HasSuffix(key, securitySuffix),
				"%s is in the map %s: move it to the map %s", name, key, fileKey)
		}
	}
}

// isOurs reports whether a key is meant for raftdv, even if it is spelled like a flag, a variable, a field or one of
// the programs.
func isOurs(key string) bool {
	words := strings.FieldsFunc(key, func(c rune) bool { return strings.ContainsRune("-_.", c) })
	if len(words) > 1 && words[0] == "etcd" {
		words = words[1:]
	}
	if len(words) == 0 {
		return false
	}

	isField := func(o option) bool { return words[0] == fileKey+strings.ReplaceAll(o.name, "-", "") }
	return words[0] == fileKey || words[0] == "raftdv" || slices.ContainsFunc(options, isField)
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
	case nil:
		return "", errors.New("has no value: give it one, or remove it")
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
