package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative model_part.proto"

// ClusterViewPartRPC asks a broker for its clients, or for the rest of its report for the cluster
// view. No cluster level implies this call, so it is sent only to brokers that list it in
// ApiVersions.
var ClusterViewPartRPC = RPC[PbModelPartRequest, PbModelPart, *PbModelPartRequest, *PbModelPart]{Key: 10340}
