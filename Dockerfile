# Builds an image with static etcd-dv, raftdv, etcdctl and etcdutl binaries, laid
# out like etcd's own image. kubeadm requires the image to be named etcd, and
# parses its tag as the etcd version:
#
#   docker build -t localhost/raftdv/etcd:3.7.5-dv .
#
# Without BuildKit, Docker runs every stage of a file, so the images for RDMA and
# for the laboratory have their own files in integration/deploy/images.
#
# GO_IMAGE must provide go, make, git, bash and CA certificates.
ARG GO_IMAGE=golang:1.27-bookworm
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
 && .ci/image-root bin /out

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
