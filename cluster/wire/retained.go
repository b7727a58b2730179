package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative retained.proto"

// RetainedLogsRPC lists, reads and erases the logs that a broker retains of deleted topics.
var RetainedLogsRPC = RPC[PbRetainedRequest, PbRetainedAnswer, *PbRetainedRequest, *PbRetainedAnswer]{Key: 10198}
