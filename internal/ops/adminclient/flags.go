package adminclient

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/pflag"
)

// variableAnnotation is the key of the annotation that names a flag's environment variable.
const variableAnnotation = "variable"

// endpointVariables maps each endpoint flag to the variable from which etcdctl reads the same setting.
var endpointVariables = map[string]string{
	"endpoints":                "ETCDCTL_ENDPOINTS",
	"timeout":                  "ETCDCTL_COMMAND_TIMEOUT",
	"cacert":                   "ETCDCTL_CACERT",
	"cert":                     "ETCDCTL_CERT",
	"key":                      "ETCDCTL_KEY",
	"user":                     "ETCDCTL_USER",
	"password":                 "ETCDCTL_PASSWORD",
	"insecure-skip-tls-verify": "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
}

// AddFlags adds the flags that select endpoints and credentials. usage is the help text of --endpoints.
func AddFlags(f *pflag.FlagSet, cfg *Config, usage string) {
	f.StringSliceVar(&cfg.Endpoints, "endpoints", []string{DefaultEndpoint}, usage)
	f.DurationVar(&cfg.Timeout, "timeout", DefaultTimeout, "timeout for each endpoint")
	bindVariables(f, "endpoints", "timeout")

	AddCredentialFlags(f, cfg)
}

// AddCredentialFlags adds etcdctl's flags for TLS and for users.
func AddCredentialFlags(f *pflag.FlagSet, cfg *Config) {
	f.StringVar(&cfg.TLS.TrustedCAFile, "cacert", "", "verify the members' certificates with this CA bundle")
	f.StringVar(&cfg.TLS.CertFile, "cert", "", "client certificate to present to the members")
	f.StringVar(&cfg.TLS.KeyFile, "key", "", "private key for --cert")
	f.StringVar(&cfg.User, "user", "", "name[:password] for etcd authentication")
	f.StringVar(&cfg.Password, "password", "", "password for --user; if set, --user is only the name")
	f.BoolVar(&cfg.SkipVerify, "insecure-skip-tls-verify", false, "do not verify the members' certificates")
	bindVariables(f, "cacert", "cert", "key", "user", "password", "insecure-skip-tls-verify")
}

// bindVariables marks the named flags for ApplyEnvironment. The variables do not become the flags' defaults,
// because the help would then print the password.
func bindVariables(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		variable := endpointVariables[name]
		f := flags.Lookup(name)
		f.Annotations = map[string][]string{variableAnnotation: {variable}}
		f.Usage += " [$" + variable + "]"
	}
}

// ApplyEnvironment sets each flag of this package that the command line omits from etcdctl's variable, unless
// that is empty.
func ApplyEnvironment(flags *pflag.FlagSet) error {
	for name, variable := range endpointVariables {
		f := flags.Lookup(name)
		if f == nil || f.Changed || f.Annotations[variableAnnotation] == nil {
			continue
		}

		value := withoutOverriddenPassword(flags, name, os.Getenv(variable))
		if value == "" {
			continue
		}
		if err := f.Value.Set(value); err != nil {
			return fmt.Errorf("invalid %s: %w: correct the variable, or pass --%s", variable, err, name)
		}
	}
	return nil
}

// withoutOverriddenPassword removes the password from the variable of the named flag if the command line
// has one. Both --user and --password can carry it.
func withoutOverriddenPassword(flags *pflag.FlagSet, name, value string) string {
	switch {
	case name == "user" && flags.Changed("password"):
		user, _, _ := strings.Cut(value, ":")
		return user
	case name == "password" && flags.Changed("user"):
		if strings.Contains(flags.Lookup("user").Value.String(), ":") {
			return ""
		}
	}
	return value
}
