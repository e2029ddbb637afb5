//go:build long

package goinstall

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/raftdv/dv/internal/dev/toolchain"
)

// readmeProgram supplies what the README's example leaves to its reader.
const readmeProgram = `package main

import (
	"path/filepath"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/raftdv"
)

func start(raftConfig *raft.Config, peers []raft.Peer, urls map[fabric.MemberID]string, dataDir string) (raft.Node, error) {
	%s
	return node, err
}

func main() {}
`

func TestExampleOfReadmeBuildsInAnotherModule(t *testing.T) {
	root := must(toolchain.RepositoryRoot(t.Context()))(t)
	page := string(must(os.ReadFile(filepath.Join(root, "README.md")))(t))
	dir := embeddingModule(t, root, fmt.Sprintf(readmeProgram, codeBlock(t, page, "go")))

	must(toolchain.Go(t.Context(), dir, "get", "."))(t)
	must(toolchain.Go(t.Context(), dir, "build"))(t)
}
