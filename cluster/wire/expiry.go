package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative agree.proto"

// ExchangeExpiryStateRPC sends a broker the caller's expiry.PeerMessage, with the default settings
// and clock readings that it knows, and returns that broker's own.
var ExchangeExpiryStateRPC = RPC[PbAgree, PbAgree, *PbAgree, *PbAgree]{Key: 10320}
