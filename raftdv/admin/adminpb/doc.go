// Package adminpb is the generated code of the admin API, service
// raftdv.v1.Admin of admin.proto.
package adminpb

//go:generate go run -C ../../../internal/dev/tools ./protogen ../../.. raftdv/admin/adminpb/admin.proto
