package storm

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	"github.com/raftdv/dv/integration/rig/yamlfile"
)

//go:embed scenarios/*.yaml
var scenarioFiles embed.FS

// Scenarios returns the sorted names of the shipped scenarios.
func Scenarios() (names []string) {
	files, _ := scenarioFiles.ReadDir("scenarios") // The directory is embedded.
	for _, f := range files {
		names = append(names, strings.TrimSuffix(f.Name(), ".yaml"))
	}
	return names
}

// ReadScenario returns the text of the named file or, if there is no such file, of the shipped scenario
// with that name. If neither exists, the error lists the shipped scenarios.
func ReadScenario(name string) ([]byte, error) {
	// A directory of results can have the name of its scenario.
	text, err := yamlfile.Read(name)
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.EISDIR) {
		return text, err
	}

	// The extension marks a file of the user, which must not silently be replaced by a shipped one.
	if text, err := scenarioFiles.ReadFile("scenarios/" + name + ".yaml"); err == nil {
		return text, nil
	}
	return nil, fmt.Errorf("%w: pass a file, or one of the shipped scenarios %s", err, strings.Join(Scenarios(), ", "))
}
