package backupfile

import (
	"path/filepath"
	"strings"
	"time"
)

// ExitDoubtful is the exit code of a command that has saved a doubtful backup.
const ExitDoubtful = 3

// A Trust says what is known about the data in a backup. Each has its own file names.
type Trust int

const (
	// Sound means that nothing is known against the data.
	Sound Trust = iota
	// Doubtful means that the data may be wrong.
	Doubtful
	// Overruled is doubtful too, but the data is that of a member whose divergence is overruled. It is therefore
	// more likely to be right than that of other doubtful backups.
	Overruled
)

// mark returns what a name has before its extension.
func (t Trust) mark() string {
	switch t {
	case Doubtful:
		return ".doubtful"
	case Overruled:
		return ".overruled.doubtful"
	}
	return ""
}

// A Label determines the name of a backup.
type Label struct {
	// Cluster is the cluster's ID in hexadecimal. It and Time are used only if the user has named a directory.
	Cluster string
	Time    time.Time
	Trust   Trust
}

// timeLayout makes the names of a cluster's backups sort by time.
const timeLayout = "20060102T150405.000Z"

// name returns the name of the backup, for which the user has chosen the given one, unless that is empty.
func (l Label) name(chosen string) string {
	if chosen == "" {
		return "etcd-" + l.Cluster + "-" + l.Time.UTC().Format(timeLayout) + l.Trust.mark() + ".db"
	}

	extension := filepath.Ext(chosen)
	return strings.TrimSuffix(chosen, extension) + l.Trust.mark() + extension
}

// parseName returns the label from which a name was made, if it was.
func parseName(name string) (label Label, ok bool) {
	cluster, rest, _ := strings.Cut(strings.TrimPrefix(name, "etcd-"), "-")
	when, err := time.Parse(timeLayout, rest[:min(len(rest), len(timeLayout))])
	if err != nil {
		return Label{}, false
	}

	for _, trust := range []Trust{Sound, Doubtful, Overruled} {
		label = Label{Cluster: cluster, Time: when, Trust: trust}
		if label.name("") == name {
			return label, true
		}
	}
	return Label{}, false
}

// IsDoubtful reports whether the name of the file at path says that the backup is doubtful.
func IsDoubtful(path string) bool {
	return strings.Contains(filepath.Base(path)+".", Doubtful.mark()+".")
}
