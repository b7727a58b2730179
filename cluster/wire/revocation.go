package wire

import "google.golang.org/protobuf/types/known/wrapperspb"

// CloseRevokedSessionsRPC asks a broker to close the connections of revoked sessions. The response
// is false while that broker's metadata image is older than the given index.
var CloseRevokedSessionsRPC = RPC[wrapperspb.UInt64Value, wrapperspb.BoolValue, *wrapperspb.UInt64Value, *wrapperspb.BoolValue]{
	Key: 10115,
}
