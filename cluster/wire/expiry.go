package wire

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative agree.proto"

// ExchangeExpiry gives a broker the defaults and the time that the caller knows, and returns its own.
var ExchangeExpiry = Method[PbAgree, PbAgree, *PbAgree, *PbAgree]{Key: 10320}
