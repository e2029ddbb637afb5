//go:build long

package jepsen

import (
	"strings"
	"testing"
)

// Each case wraps stock etcd in a script with a planted bug, and passes it off as etcd-dv.
func TestPairsReportPlantedBugs(t *testing.T) {
	const ifRestarted = "[ -e $4/member/snap/db ] && "
	for name, c := range map[string]struct {
		before, flags string // the script's first line, and the flags that it adds
		args          string
		code          int
		want          []string
	}{
		"no bug": {
			args: "--conditions stock-voter --events member-changes",
			want: []string{"| ok", "failed member changes 0:0 of 2"},
		},
		"altered data": {
			before: ifRestarted + "LC_ALL=C sed -i s,set/,sez/,g $4/member/snap/db",
			args:   "--conditions stock-voter --events kill",
			code:   1,
			want:   []string{"| UNSAFE", "etcd-dv: set: operation", "etcd-dv: replicas: the members have different data"},
		},
		"crash": {
			before: ifRestarted + "exit 1",
			args:   "--conditions stock-voter --events kill",
			code:   1,
			want:   []string{"| UNSAFE", "exited unexpectedly"},
		},
		"slow restart": {
			before: ifRestarted + "sleep 7",
			args:   "--conditions member-down --events kill",
			code:   1,
			want:   []string{"| WORSE", "round 3: worse", "to repeat:"},
		},
		"condition without effect": {
			flags: "--unsafe-no-fsync",
			args:  "--conditions slow-disk --events none",
			code:  2,
			want:  []string{"| UNKNOWN", "no fsync call"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			u := newUser(t)
			u.needsNamespaces()
			u.script("planted", c.before+"\nexec "+u.dir+`/etcd "$@" `+c.flags)

			out := u.jepsen(c.code, "pairs --members 3 --dv planted "+c.args)
			for _, want := range c.want {
				if !strings.Contains(out, want) {
					t.Errorf("the output lacks %q:\n%s", want, out)
				}
			}
		})
	}
}
