package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative offsets.proto"

// MirrorGroupOffsetsRPC gives a group coordinator the committed offsets that a mirror has read from
// its source cluster.
var MirrorGroupOffsetsRPC = RPC[PbCopyOffsets, PbOffsetsCopied, *PbCopyOffsets, *PbOffsetsCopied]{Key: 10190}
