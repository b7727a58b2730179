package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/karsttest"
)

// breakingConn closes itself instead of sending a request for which breaks is true.
type breakingConn struct {
	net.Conn
	breaks func(key kmsg.Key, request []byte) bool
}

func (c breakingConn) Write(request []byte) (int, error) {
	if c.breaks(kmsg.Key(binary.BigEndian.Uint16(request[4:])), request) {
		_ = c.Close()
	}
	return c.Conn.Write(request)
}

// breakingClient returns a client that has cached no metadata, and whose connections are breakingConns.
func (w harness) breakingClient(breaks func(kmsg.Key, []byte) bool) ops.Client {
	cl := w.client(kgo.MaxVersions(nil), kgo.RequestRetries(3),
		kgo.RetryBackoffFn(func(int) time.Duration { return time.Millisecond }),
		kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return breakingConn{conn, breaks}, nil
		}))
	return ops.Client{Kafka: cl, Admin: kadm.NewClient(cl), Timeout: time.Minute, Now: time.Now}
}

func TestFailedLookupIsNotReportedAsNoOffsets(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fill("t", "x", 3)
	w.commit("g", "t", 2)
	w.expect("share-group reset jobs --to 1 --topic t --allow-new-topics --yes", exit.OK)
	topics, err := w.adm.ListTopics(t.Context(), "t")
	w.check(err)
	id := topics["t"].ID
	isLookup := func(key kmsg.Key, request []byte) bool { return key == kmsg.Metadata && bytes.Contains(request, id[:]) }

	var fetches atomic.Int32
	recovers := w.breakingClient(func(key kmsg.Key, request []byte) bool {
		if key == kmsg.OffsetFetch {
			fetches.Add(1)
		}
		return isLookup(key, request) && fetches.Load() == 1
	})
	offsets, err := groupops.CommittedOffsets(t.Context(), recovers, "g")
	if err != nil || offsets[ops.TopicPartition{Topic: "t"}] != 2 {
		t.Errorf("after a temporary failure: %v, %v", offsets, err)
	}

	groups, err := new(groupops.LagMeter).MeasureGroups(t.Context(), w.breakingClient(isLookup), []string{"g"})
	if err == nil || exit.IsNotFound(err) {
		t.Errorf("after a permanent failure: %d groups, %v", len(groups), err)
	}

	typeUnknown := w.breakingClient(func(key kmsg.Key, _ []byte) bool { return key == kmsg.ShareGroupDescribe })
	if offsets, err := groupops.CommittedOffsets(t.Context(), typeUnknown, "jobs"); err == nil {
		t.Errorf("a share group that cannot be described has the offsets %v", offsets)
	}
	if groupops.CheckShareOffsetDeletion(t.Context(), typeUnknown, "jobs", map[string][]int32{"t": {0}}) == nil {
		t.Error("a deletion of one partition's offset is accepted, although it would affect the whole topic")
	}
}
