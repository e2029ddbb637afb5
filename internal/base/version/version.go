package version

import "runtime/debug"

// devel is the version of a binary that was built without version control information.
const devel = "(devel)"

// Version returns the version that the go command recorded in the binary: a release tag, a
// pseudo-version of the commit, or devel.
func Version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return devel
	}
	return fromBuildInfo(info)
}

func fromBuildInfo(info *debug.BuildInfo) string {
	if info.Main.Version == "" {
		return devel
	}
	return info.Main.Version
}
