package main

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

// bindEndpointVariables marks the endpoint flags for applyEnvironment. The variables do not become the
// flags' defaults, because the help would then print the password.
func bindEndpointVariables(flags *pflag.FlagSet) {
	for name, variable := range endpointVariables {
		f := flags.Lookup(name)
		f.Annotations = map[string][]string{variableAnnotation: {variable}}
		f.Usage += " [$" + variable + "]"
	}
}

// applyEnvironment sets each marked flag that the command line omits from its variable, unless that is
// empty.
func applyEnvironment(flags *pflag.FlagSet) error {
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
