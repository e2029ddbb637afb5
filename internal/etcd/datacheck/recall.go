package datacheck

import (
	"errors"
	"io/fs"
	"os"
)

// Recall returns what the Config.FindingsFile of a stopped member says against its data, or "" if there is nothing.
func Recall(path string) string {
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return ""
	}

	var m memory
	if err == nil {
		m, err = decodeMemory(content)
	}
	switch {
	case err != nil:
		return "the findings of its data check cannot be read (" + err.Error() + ")"
	case len(m.Damaged) > 0:
		return "it has damaged records"
	case m.DivergenceOverruled:
		return "its data may differ from its peers', which was overruled"
	case m.standing().Unfit():
		return "it was unfit"
	}
	return ""
}
