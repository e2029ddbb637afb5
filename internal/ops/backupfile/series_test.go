package backupfile

import (
	"testing"
	"time"
)

// A letter stands for a backup's trust, and a dash for one that is superseded by the last.
func TestBackupSupersedesOnlyItsOwnKind(t *testing.T) {
	trusts := map[rune]Trust{'s': Sound, 'd': Doubtful, 'o': Overruled}
	for before, want := range map[string]string{
		"sssss":   "--sss",
		"ddossss": "ddo-sss",
		"ssssd":   "ssssd",
		"sdddd":   "s--dd",
		"ooddd":   "-o--d",
		"ddooo":   "-d--o",
	} {
		dir := t.TempDir()
		var latest Label
		for i, letter := range before {
			latest = Label{Cluster: "c1", Time: time.Unix(int64(i), 999), Trust: trusts[letter]}
			_, err := begin(t, dir, "data").Publish(latest)
			must(t, err)
		}
		entries, err := List(dir)
		must(t, err)

		got := []byte(before)
		for _, e := range Superseded(entries, latest, 3) {
			got[e.Time.Unix()] = '-'
		}
		if string(got) != want {
			t.Errorf("of %s, %s remain, want %s", before, got, want)
		}
	}
}
