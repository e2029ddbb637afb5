package storm

import (
	"embed"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"

	"go.yaml.in/yaml/v4"
)

//go:embed presets/*.yaml
var presetFiles embed.FS

// presets returns the scenarios whose timelines the dimension "fault" selects, by name.
var presets = sync.OnceValue(func() map[string]*yaml.Node {
	files, _ := fs.Glob(presetFiles, "presets/*.yaml") // The pattern is valid.

	all := map[string]*yaml.Node{}
	for _, file := range files {
		var document yaml.Node
		source, err := presetFiles.ReadFile(file)
		if err == nil {
			err = yaml.Unmarshal(source, &document)
		}
		if err != nil {
			panic(fmt.Sprintf("storm: read the embedded file %s: %v", file, err))
		}

		root := document.Content[0]
		all[text(root, "name")] = root
	}
	return all
})

func presetNames() []string { return slices.Sorted(maps.Keys(presets())) }
