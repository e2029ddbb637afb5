package cluster

import (
	"bytes"
	"slices"
)

// findingWords are the words with which etcd-dv reports a faulty member.
var findingWords = []string{"DAMAGED", "DIVERGED", "UNFIT", "EXPOSED", "suspicion ("}

// Findings returns the lines of a log in which etcd-dv reports wrong data, a fork or a Byzantine member.
// A cluster of honest members with sound disks logs none.
func Findings(log []byte) (lines []string) {
	for line := range bytes.Lines(log) {
		found := slices.ContainsFunc(findingWords, func(word string) bool { return bytes.Contains(line, []byte(word)) })
		if found {
			lines = append(lines, string(bytes.TrimSpace(line)))
		}
	}
	return lines
}
