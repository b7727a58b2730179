package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative handover.proto"

// LeaderHandoverRPC asks a leader to hold writes with acks=1 until its successors have caught up.
// It needs a connection of its own, because the response waits for replication.
var LeaderHandoverRPC = RPC[PbHandover, PbHandoverAnswer, *PbHandover, *PbHandoverAnswer]{Key: 10171}
