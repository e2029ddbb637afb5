package environ

import "strings"

// Prefix is the prefix of the variables that correspond to the flags --dv-*.
const Prefix = "ETCD_DV_"

// ForFlag returns the name of the variable that corresponds to a flag.
func ForFlag(name string) string {
	return "ETCD_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}
