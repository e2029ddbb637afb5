//go:build patched

package main

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// A lone is the only voter of a cluster in this process. Its data directory is m0, in the test's working directory.
type lone struct {
	*clientv3.Client // nil while it is stopped
	t                *testing.T
	cfg              *embed.Config
	etcd             *embed.Etcd
}

func newLone(t *testing.T) *lone {
	restoreSettings(t)
	must(t, etcdhook.Configure(etcdhook.Settings{}))

	m := &lone{t: t, cfg: embeddedConfigs(t, 1)[0]}
	m.cfg.UnsafeNoFsync = true
	m.cfg.TickMs = 10
	m.cfg.ElectionMs = 100
	m.cfg.BcryptCost = 4
	m.cfg.MaxLearners = 3
	m.cfg.StrictReconfigCheck = false
	t.Cleanup(m.stop)
	return m
}

// stoppedLone returns a member that has put a key, and has then been saved as backup.db.
func stoppedLone(t *testing.T) *lone {
	m := newLone(t)
	m.start()
	m.put("saved")
	m.stop()
	succeed(t, "save --data-dir=m0 backup.db")
	return m
}

func (m *lone) start() {
	m.t.Helper()
	var err error
	m.etcd, err = embed.StartEtcd(m.cfg)
	must(m.t, err)
	<-m.etcd.Server.ReadyNotify()
	m.Client = v3client.New(m.etcd.Server)
}

func (m *lone) stop() {
	if m.Client != nil {
		m.Close()
		m.etcd.Close()
		m.Client = nil
	}
}

func (m *lone) put(key string) (revision int64) {
	m.t.Helper()
	response, err := m.Put(m.t.Context(), key, "value of "+key)
	must(m.t, err)
	return response.Header.Revision
}

// keys returns all keys, separated by spaces.
func (m *lone) keys() string {
	m.t.Helper()
	response, err := m.Get(m.t.Context(), "", clientv3.WithPrefix())
	must(m.t, err)

	var keys []string
	for _, kv := range response.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return strings.Join(keys, " ")
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

// run runs a recovery command, whose words are separated by spaces, and returns all that it prints.
func run(t *testing.T, command string) (string, error) {
	var output strings.Builder
	cmd := newRecoveryCmd()
	cmd.SetArgs(strings.Fields(command))
	cmd.SetOut(&output)
	cmd.SetErr(&output)
	err := cmd.ExecuteContext(t.Context())
	return output.String(), err
}

func succeed(t *testing.T, command string) string {
	t.Helper()
	output, err := run(t, command)
	if err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	return output
}

// refuse checks that the command fails with the given text, and changes no file.
func refuse(t *testing.T, command, want string) {
	t.Helper()
	before := fingerprint(t, ".")
	if _, err := run(t, command); !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s returned %v, want an error with %q", command, err, want)
	}
	if after := fingerprint(t, "."); after != before {
		t.Errorf("%s has changed the files from\n%s\nto\n%s", command, before, after)
	}
}

// fingerprint describes the names in a tree, and the size, time and beginning of each file.
func fingerprint(t *testing.T, root string) string {
	var text strings.Builder
	must(t, filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		fmt.Fprintln(&text, path)
		if err != nil || !e.Type().IsRegular() {
			return err
		}

		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close()

		head := make([]byte, 64<<10)
		file.Read(head)
		info, err := e.Info()
		fmt.Fprintf(&text, "\t%d %v %x\n", info.Size(), info.ModTime(), sha256.Sum256(head))
		return err
	}))
	return text.String()
}

// dump returns all records of a database or a backup, by bucket and key.
func dump(t *testing.T, path string) map[string]string {
	db, err := bolt.Open(path, 0, &bolt.Options{ReadOnly: true})
	must(t, err)
	defer db.Close()

	records := map[string]string{}
	must(t, db.View(func(tx *bolt.Tx) error {
		return tx.ForEach(func(name []byte, b *bolt.Bucket) error {
			return b.ForEach(func(key, value []byte) error {
				records[fmt.Sprintf("%s/%q", name, key)] = string(value)
				return nil
			})
		})
	}))

	// A running member writes this at some point, without an entry in its log.
	delete(records, `meta/"storageVersion"`)
	return records
}

func copyFile(t *testing.T, from, to string) {
	content, err := os.ReadFile(from)
	must(t, err)
	must(t, os.WriteFile(to, content, 0o600))
}
