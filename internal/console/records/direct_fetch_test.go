package records

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/protocol/batch"
)

func TestDirectFetcherReusesItsConnectionAndCopiesRecords(t *testing.T) {
	var frames [][]byte
	for _, value := range []string{"one", "two"} {
		resp := kmsg.FetchResponse{Version: logread.FetchVersion, Topics: []kmsg.FetchResponseTopic{{
			Partitions: []logread.FetchResult{{RecordBatches: build(t, batch.BuilderOptions{}, 1, []byte(value))}},
		}}}
		body := resp.AppendTo(make([]byte, 5)) // after the correlation id and no tags
		frames = append(frames, append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	dials := 0
	d := &DirectFetcher{Dial: func(context.Context, metadata.BrokerID) (net.Conn, error) {
		dials++
		near, far := net.Pipe()
		go func() { // ends with the pipe; the third request gets no response
			for i, size := 0, uint32(0); binary.Read(far, binary.BigEndian, &size) == nil; i++ {
				_, _ = io.CopyN(io.Discard, far, int64(size))
				if i < len(frames) {
					_, _ = far.Write(frames[i])
				} else {
					cancel()
				}
			}
		}()
		return near, nil
	}}
	defer d.Close()
	topic := Reader{Topic: &metadata.Topic{Partitions: []metadata.Partition{{Leader: 1}}}, Direct: d}
	var all []*Record
	for range frames {
		chunk, err := topic.Fetch(ctx, 0, OffsetRange{0, 1})
		if err != nil || len(chunk.Records) != 1 {
			t.Fatal(chunk, err)
		}
		all = append(all, chunk.Records...)
	}
	if got := string(all[0].Value) + string(all[1].Value); got != "onetwo" || dials != 1 {
		t.Errorf("%q over %d connections", got, dials)
	}
	if _, err := topic.Fetch(ctx, 0, OffsetRange{0, 1}); !errors.Is(err, context.Canceled) || len(d.conns) > 0 {
		t.Errorf("%v, and %d connections are kept", err, len(d.conns))
	}
}
