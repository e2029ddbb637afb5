//go:build long

package clients

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/etcd/space"
	"github.com/raftdv/dv/internal/ops/dbdiff"
	"github.com/raftdv/dv/internal/ops/survey"
)

// published returns the first match of a pattern's group in a file of the repository.
func (c *testCluster) published(file, pattern string) string {
	c.t.Helper()
	content, err := os.ReadFile(filepath.Join("../../..", file))
	c.check(err)

	match := regexp.MustCompile(pattern).FindSubmatch(content)
	if match == nil {
		c.t.Fatalf("%s has no match for %s: adapt the test to the file", file, pattern)
	}
	return string(match[1])
}

func TestBackupsAreSavedAndPrunedInMountedBucket(t *testing.T) {
	testenv.Require(t, append(testenv.SlowDisks(), testenv.Programs("rclone", "fusermount3")...)...)
	c := start(t, cluster.Config{Size: 1})

	// The file is long enough for the disk to be told to begin writing it.
	cli := c.client()
	for i := range 20 {
		c.check(errorOf(cli.Put(c.ctx, fmt.Sprint(i), strings.Repeat("x", 1<<20))))
	}

	bucket := t.TempDir()
	dir := t.TempDir()
	mount := exec.Command("rclone", "mount", "--config=", bucket, dir)
	c.check(mount.Start())
	defer func() {
		_ = mount.Process.Signal(syscall.SIGTERM)
		_ = mount.Wait()
	}()
	poll.Until(t, "the bucket is mounted", func() bool { return space.FileSystemOf(dir).ID != space.FileSystemOf(bucket).ID })

	_, err := runBackup(c.backupCommand("--keep=1", dir))
	c.check(err)
	r, err := runBackup(c.backupCommand("--keep=1", dir))
	c.check(err)

	file, err := dbdiff.Describe(filepath.Join(bucket, filepath.Base(r.Path)))
	if files, _ := os.ReadDir(bucket); err != nil || file.Revision != r.Revision || len(files) != 1 {
		t.Errorf("after the backup %+v, the bucket has %v, and the error is %v", r, files, err)
	}
}

func TestBackupLeavesRoomForWALOnMembersFileSystem(t *testing.T) {
	testenv.Require(t, testenv.Root(), testenv.NetNS())
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=300m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })

	c := start(t, cluster.Config{Size: 1, Args: []string{"--wal-dir=" + disk + "/wal"}})
	cli := c.client()
	for i := range 20 {
		c.check(errorOf(cli.Put(c.ctx, fmt.Sprint(i), strings.Repeat("x", 1<<20))))
	}

	saved := 0
	_, err := runBackup(c.backupCommand(disk))
	for ; err == nil; saved++ {
		_, err = runBackup(c.backupCommand(disk))
	}

	files, _ := filepath.Glob(disk + "/*.*")
	free := *space.FileSystemOf(disk).Free
	if !strings.Contains(err.Error(), "starve") || saved == 0 || len(files) != saved || free < survey.MinWALSpace {
		t.Errorf("%d backups have left the files %v and %d bytes, and the next has failed with %v", saved, files, free, err)
	}
}

func TestNextBackupRemovesPartialFileOfKilledOne(t *testing.T) {
	c := start(t, cluster.Config{Size: 1})
	c.check(errorOf(c.client().Put(c.ctx, "key", strings.Repeat("x", 1<<20))))
	dir := t.TempDir()

	// A pipe that nobody reads keeps this run from ending.
	stalled := c.backupCommand("-")
	stalled.Env = append(stalled.Env, "TMPDIR="+dir)
	output, err := stalled.StdoutPipe()
	c.check(err)
	c.check(stalled.Start())
	c.check(errorOf(output.Read(make([]byte, 1))))

	partialsAfterBackup := func() int {
		c.check(errorOf(runBackup(c.backupCommand(dir))))
		files, _ := filepath.Glob(dir + "/*.part")
		return len(files)
	}
	running := partialsAfterBackup()
	c.check(stalled.Process.Kill())
	_ = stalled.Wait()

	if killed := partialsAfterBackup(); running != 1 || killed != 0 {
		t.Errorf("%d partial files remain of a running backup, and %d of a killed one", running, killed)
	}
}

func TestDocumentedPipelineOverwritesNothingIfItFails(t *testing.T) {
	testenv.Require(t, testenv.Programs("bash", "age", "age-keygen", "rclone")...)
	c := start(t, cluster.Config{Size: 1})
	dir := t.TempDir()
	script := c.published("docs/operators/backup.md", `(?m)(^    set -o pipefail\n(?:    .*\n)+)`)
	c.check(os.WriteFile(filepath.Join(dir, "script"), []byte(script), 0o600))

	recipient, err := c.shell(dir, "age-keygen -o key 2>/dev/null && age-keygen -y key")
	c.check(err)
	upload := func() error {
		env := []string{"RECIPIENT=" + recipient, "REMOTE=remote", "HOME=" + dir, "ENDPOINTS=" + c.Members()[0].ClientURL}
		return errorOf(c.shell(dir, "raftdv --version && bash script", env...))
	}
	download := func() []byte {
		c.check(errorOf(c.shell(dir, "age -d -i key remote/backup.db.age >backup.db && etcdutl snapshot status backup.db")))
		content, err := os.ReadFile(filepath.Join(dir, "backup.db"))
		c.check(err)
		return content
	}

	c.check(upload())
	first := download()

	c.Members()[0].Kill()
	if err := upload(); err == nil || !bytes.Equal(download(), first) {
		t.Errorf("without a member, the error is %v, or the backup has changed", err)
	}
}

func TestCommandOfTimerWorksWhileItsMemberIsDown(t *testing.T) {
	c := start(t, cluster.Config{TLS: true})
	_, followers := c.roles()
	own := followers[0]

	flags := c.published("integration/deploy/systemd/raftdv-backup.service", `(?m)^ExecStart=\S+ backup (.*) \S+$`)
	args := append(strings.Fields(flags), "--endpoints="+own.ClientURL, t.TempDir())
	c.check(errorOf(runBackup(c.backupCommand(args...))))

	own.Kill()
	if r, err := runBackup(c.backupCommand(args...)); err != nil || r.Name == own.Name {
		t.Errorf("got the backup %+v and the error %v", r, err)
	}
}
