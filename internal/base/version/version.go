package version

import "runtime/debug"

// Devel is the version of a binary that was built without version control information.
const Devel = "(devel)"

// Version returns the version that the go command recorded in the binary: a release tag, a
// pseudo-version of the commit, or Devel.
func Version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return Devel
	}
	return fromBuildInfo(info)
}

func fromBuildInfo(info *debug.BuildInfo) string {
	if info.Main.Version == "" {
		return Devel
	}
	return info.Main.Version
}
