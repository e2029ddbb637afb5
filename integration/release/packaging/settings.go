package packaging

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/raftdv/dv/internal/etcd/environ"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

// A Var is an environment variable.
type Var struct {
	Name  string
	Value string
	// Patch is "delete" if a patch of a Kubernetes object removes the variable.
	Patch string `yaml:"$patch"`
}

// A ProcessSpec describes how an example starts a process.
type ProcessSpec struct {
	File    string
	Name    string
	Command []string // empty for the image's default command
	Args    []string // follow the command
	Env     []Var
}

// serverCommands are the names under which the server is installed.
var serverCommands = []string{"etcd", "etcd-dv", "etcd-dv-verbs"}

// etcdctlVars are the etcdctl variables that the examples use.
var etcdctlVars = []string{"ETCDCTL_ENDPOINTS", "ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"}

// A flagTable holds the flags of etcd-dv and maps environment variables to them.
type flagTable struct {
	flags    *flag.FlagSet
	settings etcdhook.Settings
	byEnv    map[string]string
}

// mainFlags are the flags that etcd's main package registers in addition to those of embed.Config,
// and that examples may use. TestServerHelpListsFlagsDefinedInEtcdMainPackage verifies that they exist.
var mainFlags = []string{"config-file", "initial-cluster-state"}

func clusterState(v string) error {
	if v != embed.ClusterStateFlagNew && v != embed.ClusterStateFlagExisting {
		return fmt.Errorf("use %s or %s", embed.ClusterStateFlagNew, embed.ClusterStateFlagExisting)
	}
	return nil
}

// newFlagTable registers the same flags as etcd-dv.
func newFlagTable() *flagTable {
	t := &flagTable{flags: flag.NewFlagSet("etcd-dv", flag.ContinueOnError), byEnv: map[string]string{}}
	t.flags.SetOutput(io.Discard)
	embed.NewConfig().AddFlags(t.flags)
	t.flags.String("config-file", "", "")
	t.flags.Func("initial-cluster-state", "", clusterState)
	t.settings.AddFlags(t.flags)
	t.flags.VisitAll(func(f *flag.Flag) { t.byEnv[environ.ForFlag(f.Name)] = f.Name })
	return t
}

// CheckProcessSpec reports every setting that the server would reject or ignore: unknown flags and
// variables, invalid values, and an initial cluster that does not include the member itself.
func CheckProcessSpec(s ProcessSpec) error {
	t := newFlagTable()
	errs := []error{t.checkCommand(s.Command), t.checkFlags(s.Args)}
	env, err := expand(slices.DeleteFunc(slices.Clone(s.Env), func(v Var) bool { return v.Patch == "delete" }))
	errs = append(errs, err)
	for _, v := range env {
		errs = append(errs, t.checkVariable(v))
	}
	errs = append(errs, t.settings.Validate(), t.checkInitialCluster())
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("%s: %s: %w", s.File, s.Name, err)
	}
	return nil
}

func (t *flagTable) checkCommand(args []string) error {
	if len(args) == 0 {
		return nil
	}
	if program := args[0][strings.LastIndex(args[0], "/")+1:]; !slices.Contains(serverCommands, program) {
		return fmt.Errorf("%q is not a server command: want one of %s", args[0], strings.Join(serverCommands, ", "))
	}
	return t.checkFlags(args[1:])
}

func (t *flagTable) checkFlags(args []string) error {
	if err := t.flags.Parse(args); err != nil {
		return err
	}
	if t.flags.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", t.flags.Arg(0))
	}
	return nil
}

func (t *flagTable) checkVariable(v Var) error {
	if strings.HasPrefix(v.Name, "ETCDCTL_") {
		if !slices.Contains(etcdctlVars, v.Name) {
			return fmt.Errorf("%s is unknown to etcdctl: use any of %s", v.Name, strings.Join(etcdctlVars, ", "))
		}
		return nil
	}
	if !strings.HasPrefix(v.Name, "ETCD_") {
		return nil
	}
	name, ok := t.byEnv[v.Name]
	if !ok {
		return fmt.Errorf("%s does not correspond to a flag of etcd-dv", v.Name)
	}
	if err := t.flags.Set(name, v.Value); err != nil {
		return fmt.Errorf("%s=%q: %w", v.Name, v.Value, err)
	}
	return nil
}

// checkInitialCluster verifies that --initial-cluster, if set, lists this member with the peer URLs
// that it advertises.
func (t *flagTable) checkInitialCluster() error {
	given := map[string]string{}
	t.flags.Visit(func(f *flag.Flag) { given[f.Name] = f.Value.String() })
	list, name, urls := given["initial-cluster"], given["name"], given["initial-advertise-peer-urls"]
	if list == "" {
		return nil
	}
	for url := range strings.SplitSeq(urls, ",") {
		if !slices.Contains(strings.Split(list, ","), name+"="+url) {
			return fmt.Errorf("initial-cluster %q lacks %s=%s", list, name, url)
		}
	}
	return nil
}

var reference = regexp.MustCompile(`\$\(([A-Za-z_]+)\)`)

// expand replaces $(NAME) with the value of an earlier variable, as Kubernetes does.
func expand(env []Var) ([]Var, error) {
	values := map[string]string{}
	var out []Var
	var errs []error
	for _, v := range env {
		value := reference.ReplaceAllStringFunc(v.Value, func(ref string) string {
			name := reference.FindStringSubmatch(ref)[1]
			if _, ok := values[name]; !ok {
				errs = append(errs, fmt.Errorf("%s=%q: variable %s is not defined earlier", v.Name, v.Value, name))
			}
			return values[name]
		})
		values[v.Name] = value
		out = append(out, Var{Name: v.Name, Value: value})
	}
	return out, errors.Join(errs...)
}
