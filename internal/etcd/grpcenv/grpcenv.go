package grpcenv

import "os"

const cardinalityCheck = "GRPC_GO_EXPERIMENTAL_ENABLE_UNARY_REQUEST_CARDINALITY_CHECK"

func init() {
	if os.Getenv(cardinalityCheck) == "" {
		os.Setenv(cardinalityCheck, "false")
	}
}
