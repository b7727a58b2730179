package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative table.proto"

// LogChecksumRPC asks a leader for a checksum of the last value of each key in a compacted log. The
// same call also carries the other log queries that PbTable lists, which may go to any broker.
var LogChecksumRPC = RPC[PbTable, PbTableSum, *PbTable, *PbTableSum]{Key: 10170}
