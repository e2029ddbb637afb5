//go:build long

package deploy

import (
	"context"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/version"

	"github.com/raftdv/dv/integration/rig/hosts"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/dev/toolchain"
)

// buildTimeout bounds a build of the image, which may have to compile etcd and its tools.
const buildTimeout = 30 * time.Minute

// image is the name that the documented command gives the image.
var image = "localhost/raftdv/etcd:" + version.Version + "-dv"

// bootBuilder returns a host that can build the image from a copy of the working tree in /root/dv.
func bootBuilder(t *testing.T) *hosts.Host {
	t.Helper()
	hosts.Require(t)
	for _, module := range []string{".", "integration", "internal/dev/tools/licenses"} {
		if _, err := toolchain.Go(t.Context(), filepath.Join(repository, module), "mod", "download"); err != nil {
			testenv.SkipOrFail(t, err.Error(), testenv.Modules())
		}
	}

	goEnv := func(name string) string {
		value, err := toolchain.Go(t.Context(), repository, "env", name)
		must(t, err)
		return strings.TrimSpace(string(value))
	}
	n := boot(t, 1,
		hosts.Mount{Source: goEnv("GOROOT"), Target: "/go/root"},
		hosts.Mount{Source: goEnv("GOMODCACHE"), Target: "/go/modules"},
		hosts.Mount{Source: goEnv("GOCACHE"), Target: "/go/cache", Writable: true},
	)

	h := n.Hosts[0]
	h.Run(t, testdata+"/go-image "+extract(t, "Dockerfile", `ARG GO_IMAGE=(\S+)`))
	h.Run(t, `
		git config --global safe.directory '*'
		git clone --quiet --no-checkout /src /root/dv
		cd /src
		git ls-files --cached --others --exclude-standard | tar -c --ignore-failed-read -T - | tar -x -C /root/dv
		git -C /root/dv reset --quiet`)
	return h
}

// buildImage runs the documented build with an environment variable, and checks that the image starts.
func buildImage(t *testing.T, builder *hosts.Host, variable string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), buildTimeout)
	defer cancel()

	command := variable + " " + documented(t, installPage, "docker build")
	if _, err := hosts.Output(builder.Command(ctx, "bash", "-c", "cd /root/dv && "+command)); err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	wantText(t, builder.Run(t, documented(t, installPage, "docker run")), "raftdv Hook: etcd server")
	checkImage(t, builder)
}

// checkImage checks the image's configuration, and that it has the files of a released image.
func checkImage(t *testing.T, builder *hosts.Host) {
	t.Helper()
	const format = "{{with .Config}}{{.Entrypoint}} {{.Cmd}} {{.Env}} " +
		"{{.ExposedPorts}} [{{.User}}] {{.WorkingDir}}{{end}}"
	const config = "[] [/usr/local/bin/etcd-dv] [PATH=/usr/local/bin] " +
		"map[2379/tcp:{} 2380/tcp:{} 2380/udp:{}] [] /var/lib/etcd"
	wantText(t, builder.Run(t, "docker inspect --format='"+format+"' "+image), config)

	builder.Run(t, "mkdir /image && docker export $(docker create "+image+") | tar -x -C /image")
	for line := range strings.Lines(read(t, "integration/release/packaging/testdata/image.txt")) {
		builder.Run(t, "test -e /image"+strings.Fields(line)[1])
	}
	wantText(t, builder.Run(t, "/go/root/bin/go version -m /image/usr/local/bin/etcd-dv"), "-trimpath=true")
}

// archive records whether imageArchive has saved the image.
var archive struct {
	sync.Mutex
	saved bool
}

// imageArchive returns the path of the image's archive on the hosts. The first call builds the image
// with BuildKit.
func imageArchive(t *testing.T) string {
	t.Helper()
	const path = "/scratch/image.tar"

	archive.Lock()
	defer archive.Unlock()
	if !archive.saved {
		builder := bootBuilder(t)
		buildImage(t, builder, "DOCKER_BUILDKIT=1")
		builder.Run(t, "docker save --output="+path+" "+image)
		archive.saved = true
	}
	return path
}

func TestImageBuildsWithBuildKit(t *testing.T) {
	imageArchive(t)
}

// Docker's older builder runs every stage that precedes its target. A stage that installs the packages
// for RDMA fails here, because the host reaches no mirror.
func TestImageBuildsWithoutBuildKit(t *testing.T) {
	buildImage(t, bootBuilder(t), "DOCKER_BUILDKIT=0")
}
