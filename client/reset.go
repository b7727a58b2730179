package client

import (
	"context"
	"errors"
	"net"

	"github.com/twmb/franz-go/pkg/kgo"
)

// resetOffset returns where a consumer resumes if its offset is out of range. That is the start of the log, because
// franz-go's default skips records if the offset is beyond the end.
//
// A start offset such as AtCommitted makes an offset out of range an error instead. franz-go applies that rule only if
// no reset offset is given, so the result is derived from the start offset in extra, and keeps its no-reset flag.
func resetOffset(extra []kgo.Opt) kgo.Offset {
	start := kgo.NewOffset()
	for _, opt := range extra {
		// Other kinds of options cannot set the offset, and some would run the program's hooks.
		if opt, ok := opt.(kgo.ConsumerOpt); ok {
			start = startOffsetWith(start, opt)
		}
	}
	return start.AtStart().Relative(0).WithEpoch(-1)
}

// startOffsetWith returns the start offset after opt is applied. Options are opaque, so it reads the value from a
// temporary client that cannot connect.
func startOffsetWith(start kgo.Offset, opt kgo.ConsumerOpt) kgo.Offset {
	offline := kgo.Dialer(func(context.Context, string, string) (net.Conn, error) { return nil, errors.ErrUnsupported })
	cl, err := kgo.NewClient(offline, kgo.ConsumeStartOffset(start), opt)
	if err != nil {
		return start // opt requires other options, or NewConsumer will report it
	}
	defer cl.Close()
	return cl.OptValue(kgo.ConsumeStartOffset).(kgo.Offset)
}
