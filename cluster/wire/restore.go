package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative restore_report.proto"

// RestoreProgressRPC asks a broker for the progress of a restore in the partitions that it leads.
var RestoreProgressRPC = RPC[PbRestoreQuery, PbRestoreAnswer, *PbRestoreQuery, *PbRestoreAnswer]{Key: 10197}
