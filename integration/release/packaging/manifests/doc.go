// Manifests validates Kubernetes manifests, compose files and Dockerfiles, and prints the
// containers that they define as JSON.
//
//	manifests kubernetes FILE...
//	manifests compose FILE...     interpolates environment variables
//	manifests dockerfile FILE...
//
// Parsing and schema validation are done by the upstream libraries: the Kubernetes API types in
// strict mode, compose-go and BuildKit. This command adds only checks that no schema covers, such
// as references between objects. It prints one problem per line to standard error and then exits
// with status 1.
//
// The command is a separate module because those libraries need newer versions of dependencies that
// the project shares with etcd. The tests of the parent package build and run it.
package main
