package wire

import (
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// AppliedIndexRPC asks a broker for the index of its metadata image.
var AppliedIndexRPC = RPC[emptypb.Empty, wrapperspb.UInt64Value, *emptypb.Empty, *wrapperspb.UInt64Value]{Key: 10114}
