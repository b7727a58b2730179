package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative control.proto"

// Calls between the controller and the brokers. An unknown key closes the connection that heartbeats share, so a new call
// needs a new cluster level and may go only to brokers that support it
// (cluster.Member.SupportedLevels).
var (
	HeartbeatRPC        = RPC[PbHeartbeat, PbHeartbeatAnswer, *PbHeartbeat, *PbHeartbeatAnswer]{Key: 10110}
	LogEndOffsetsRPC    = RPC[PbLogEnds, PbLogEndsAnswer, *PbLogEnds, *PbLogEndsAnswer]{Key: 10111}
	DescribeQuorumRPC   = RPC[PbDescribeQuorum, PbQuorum, *PbDescribeQuorum, *PbQuorum]{Key: 10112}
	RemoveFromQuorumRPC = RPC[PbExpel, PbExpelled, *PbExpel, *PbExpelled]{Key: 10113}
	ProbeRPC            = RPC[PbProbe, PbProbeAnswer, *PbProbe, *PbProbeAnswer]{Key: 10116}
)
