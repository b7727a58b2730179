package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative cut.proto"

// BackupStepRPC makes a partition leader perform one step of determining the offsets at which a
// backup ends. The call needs a dedicated connection, because the response may take a second.
var BackupStepRPC = RPC[PbCutStep, PbCutAnswer, *PbCutStep, *PbCutAnswer]{Key: 10195}
