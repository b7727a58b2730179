package wire

import "google.golang.org/protobuf/types/known/wrapperspb"

// CloseRevoked asks a broker to close the connections of revoked sessions. The response is false
// while that broker's metadata image is older than the given index.
var CloseRevoked = Method[wrapperspb.UInt64Value, wrapperspb.BoolValue, *wrapperspb.UInt64Value, *wrapperspb.BoolValue]{
	Key: 10115,
}
