// Package packaging tests what users install: the container image, the release archives, make
// install, the systemd units and manifests in docs/examples, and the documentation's references to
// flags, targets and error messages.
//
// The tests run each checker on the repository's files and on deliberately broken copies. Example
// settings are parsed with the flags that etcd-dv registers, so renaming a flag fails the test
// until the examples follow.
//
// "make package-test" also builds the image from the Dockerfile and runs the example deployments in
// private network namespaces. It needs root, buildah, podman and crun, but no image registry. The
// RDMA image also needs debootstrap and a Debian mirror, and the release archives need a cross compiler.
package packaging
