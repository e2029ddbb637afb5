# Builds an image with static etcd-dv, raftdv, etcdctl and etcdutl binaries, laid
# out like etcd's own image. kubeadm requires the image to be named etcd, and
# parses its tag as the etcd version:
#
#   docker build -t localhost/raftdv/etcd:3.7.5-dv .
#
# GO_IMAGE must provide go, make, git, bash and CA certificates.
ARG GO_IMAGE=golang:1.26-bookworm
# The base image for --target verbs. For that target, GO_IMAGE must be the same
# Debian release and include a C compiler.
ARG DEBIAN_IMAGE=debian:bookworm-slim
FROM ${GO_IMAGE} AS build
# Overrides the default Go module proxy.
ARG GOPROXY
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# The version comes from git. Without a repository it is (devel).
RUN git config --global --add safe.directory /src \
 && CGO_ENABLED=0 GOFLAGS=-trimpath make build etcdctl etcdutl notices \
    NOTICES="github.com/raftdv/dv/cmd/etcd-dv github.com/raftdv/dv/cmd/raftdv go.etcd.io/etcd/etcdctl/v3 go.etcd.io/etcd/etcdutl/v3" \
 && install -d /out/usr/local/bin /out/etc/ssl/certs /out/usr/share/doc/raftdv /out/var/etcd /out/var/lib/etcd \
 && install -d -m 1777 /out/tmp \
 && install bin/etcd-dv bin/raftdv bin/etcdctl bin/etcdutl /out/usr/local/bin/ \
 && ln -s etcd-dv /out/usr/local/bin/etcd \
 && cp -R LICENSE bin/THIRD-PARTY /out/usr/share/doc/raftdv/ \
 && cp /etc/ssl/certs/ca-certificates.crt /out/etc/ssl/certs/ \
 && printf '%s\n' root:x:0:0:root:/:/sbin/nologin nonroot:x:65532:65532:nonroot:/:/sbin/nologin >/out/etc/passwd \
 && printf '%s\n' root:x:0: nonroot:x:65532: >/out/etc/group

# The target "verbs" adds RDMA support, which needs a C library and drivers.
FROM build AS build-verbs
RUN apt-get update -q && apt-get install -qy --no-install-recommends libibverbs-dev \
 && GOFLAGS=-trimpath make build VARIANT=verbs \
 && install bin/etcd-dv-verbs /out/usr/local/bin/ \
 && ln -sf etcd-dv-verbs /out/usr/local/bin/etcd-dv

FROM ${DEBIAN_IMAGE} AS verbs
RUN apt-get update -q && apt-get install -qy --no-install-recommends libibverbs1 ibverbs-providers \
 && rm -r /var/lib/apt/lists/*
COPY --from=build-verbs /out/etc/ssl/ /etc/ssl/
COPY --from=build-verbs /out/usr/ /usr/
WORKDIR /var/lib/etcd/
EXPOSE 2379 2380 2380/udp
CMD ["/usr/local/bin/etcd-dv"]

# The target "lab" adds raftdv-lab, for the simulation jobs in
# docs/examples/storm.
FROM build AS build-lab
RUN CGO_ENABLED=0 go build -C integration -trimpath -o /out/usr/local/bin/ ./cmd/raftdv-lab

FROM scratch AS lab
COPY --from=build-lab /out/ /
ENV PATH=/usr/local/bin
CMD ["/usr/local/bin/raftdv-lab"]

FROM scratch
LABEL org.opencontainers.image.title=etcd-dv \
      org.opencontainers.image.description="etcd with the raftdv peer transport" \
      org.opencontainers.image.source=https://github.com/raftdv/dv \
      org.opencontainers.image.licenses=Apache-2.0
COPY --from=build /out/ /
ENV PATH=/usr/local/bin
WORKDIR /var/etcd/
WORKDIR /var/lib/etcd/
EXPOSE 2379 2380 2380/udp
CMD ["/usr/local/bin/etcd-dv"]
