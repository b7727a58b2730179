package wire

import "google.golang.org/protobuf/types/known/wrapperspb"

// CloseRevoked asks a broker to end the connections of revoked logins. It answers false while its
// metadata image is older than the given index.
var CloseRevoked = Method[wrapperspb.UInt64Value, wrapperspb.BoolValue, *wrapperspb.UInt64Value, *wrapperspb.BoolValue]{
	Key: 10115,
}
