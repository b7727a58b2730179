package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative mirror_report.proto"

// MirrorStatusRPC asks a broker for the status of a mirror.
var MirrorStatusRPC = RPC[PbMirrorQuery, PbMirrorAnswer, *PbMirrorQuery, *PbMirrorAnswer]{Key: 10180}
