package version

import (
	"cmp"
	"runtime/debug"
	"time"
)

// devel is the version of a binary that was built without version control information.
const devel = "(devel)"

// linked is set by the linker in a released laboratory, because the repository's tags do not apply to its module.
var linked string

// Version returns the version that the go command recorded in the binary: a release tag, a
// pseudo-version of the commit, or devel.
func Version() string {
	if linked != "" {
		return linked
	}

	info, ok := debug.ReadBuildInfo()
	if !ok {
		return devel
	}
	return fromBuildInfo(info)
}

func fromBuildInfo(info *debug.BuildInfo) string { return cmp.Or(info.Main.Version, devel) }

// Committed returns the time of the commit from which the binary was built, or zero if that is unknown.
func Committed() (t time.Time) {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "vcs.time" {
				t, _ = time.Parse(time.RFC3339, s.Value)
			}
		}
	}
	return t
}
