package environ

import "regexp"

var serviceVariable = regexp.MustCompile("^" + Prefix + `(\w+_)?(SERVICE_HOST|SERVICE_PORT|PORT)(_\w+)?$`)

// IsForService reports whether name is one of the variables that Kubernetes sets for a Service whose name begins with
// etcd-dv. They are not settings, and no flag may correspond to one.
func IsForService(name string) bool { return serviceVariable.MatchString(name) }
