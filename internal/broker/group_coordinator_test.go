package broker

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol"
)

// serveClients gives a node a group coordinator and a client port, and connects to it.
func (n *testNode) serveClients() *client { return n.serveClientsWith(nil) }

// serveClientsWith is like serveClients, but the coordinator also initializes offsets for new
// partitions, unless syncImage is nil.
func (n *testNode) serveClientsWith(syncImage func(context.Context) error) *client {
	t := n.c.t
	sub, im := n.c.subscribe(), n.c.image()
	for topic := range im.Topics() {
		sub.add(im, metadata.Delta{Topics: []metadata.TopicChange{{ID: topic.ID, Name: topic.Name, After: topic}}})
	}
	groups := coordinator.New(coordinator.Options{
		BrokerID: n.id, Set: n.set, Subscribe: func() replica.Subscription { return sub },
		Config: config.Groups{
			RetentionCheck: time.Hour, CommitTimeout: time.Minute, LoadBufferBytes: 1 << 16,
			NewPartitionsFromStart: syncImage != nil,
		},
		SyncMetadata: syncImage,
	})
	o := Options{ID: n.id, Set: n.set, Dirs: n.dirs, Groups: groups, Admin: noAdmin{}}
	srv, err := protocol.NewServer(protocol.ServerOptions{
		APIs: New(o).APIs(), Listeners: []protocol.ListenerOptions{{Name: "PLAINTEXT", Addr: "127.0.0.1:0"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for _, run := range []func(context.Context) error{srv.Run, groups.Run} {
		wg.Go(func() {
			if err := run(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	conn, err := net.Dial("tcp", srv.Addr("PLAINTEXT").String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &client{t: t, conn: conn}
}

func (c *client) offsetFetchCode() int16 {
	return c.ask(&kmsg.OffsetFetchRequest{Version: 7, Group: "g"}).(*kmsg.OffsetFetchResponse).ErrorCode
}

func (c *client) heartbeatCode() int16 {
	return c.ask(&kmsg.HeartbeatRequest{Group: "g", MemberID: "m"}).(*kmsg.HeartbeatResponse).ErrorCode
}

func TestOffsetFetchHandlesPartitionUnknownToTheCoordinator(t *testing.T) {
	c := newTestCluster(t, 1, clusterOptions{})
	c.topic(coordinator.OffsetsTopic, nil, 1)
	c.topic("t", nil, 1)
	topic, _ := c.image().Topic("t")
	var syncs atomic.Int32
	cl := c.nodes[1].serveClientsWith(func(ctx context.Context) error {
		switch syncs.Add(1) {
		case 1:
			return context.DeadlineExceeded
		case 3:
			c.apply(metadata.CreatePartitions{ID: topic.ID, Count: 1, New: [][]metadata.BrokerID{{1}}})
		}
		return c.nodes[1].set.WaitApplied(ctx, c.image().Index())
	})
	c.until("the coordinator answers", func() bool { return cl.offsetFetchCode() == codeNone })
	cl.ask(&kmsg.OffsetCommitRequest{Version: 7, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "t", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1)},
	}})
	for i, want := range []struct {
		code   int16
		offset int64
	}{{code: codeLoading}, {offset: -1}, {code: codeLoading}, {offset: 0}} {
		got := cl.ask(&kmsg.OffsetFetchRequest{
			Version: 7, Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{1}}},
		}).(*kmsg.OffsetFetchResponse)
		if got.ErrorCode != want.code || want.code == codeNone && got.Topics[0].Partitions[0].Offset != want.offset {
			t.Errorf("answer %d is %+v, want %+v", i, got, want)
		}
	}
}

func TestUnconfirmedCoordinatorRejectsGroupRequests(t *testing.T) {
	testkit.Slow(t)
	c := newTestCluster(t, 2, clusterOptions{maxLag: time.Hour})
	c.topic(coordinator.OffsetsTopic, nil, 1, 2)
	cl := c.nodes[1].serveClients()
	c.until("the coordinator answers", func() bool { return cl.offsetFetchCode() == codeNone })
	c.isolate(1, true)
	c.until("the confirmation ends", func() bool { return !c.part(1, coordinator.OffsetsTopic).IsLeadershipConfirmed() })
	for api, code := range map[string]int16{
		"OffsetFetch":    cl.offsetFetchCode(),
		"Heartbeat":      cl.heartbeatCode(),
		"JoinGroup":      cl.ask(&kmsg.JoinGroupRequest{Group: "g"}).(*kmsg.JoinGroupResponse).ErrorCode,
		"SyncGroup":      cl.ask(&kmsg.SyncGroupRequest{Group: "g"}).(*kmsg.SyncGroupResponse).ErrorCode,
		"LeaveGroup":     cl.ask(&kmsg.LeaveGroupRequest{Group: "g"}).(*kmsg.LeaveGroupResponse).ErrorCode,
		"OffsetDelete":   cl.ask(&kmsg.OffsetDeleteRequest{Group: "g"}).(*kmsg.OffsetDeleteResponse).ErrorCode,
		"DescribeGroups": cl.ask(&kmsg.DescribeGroupsRequest{Groups: []string{"g"}}).(*kmsg.DescribeGroupsResponse).Groups[0].ErrorCode,
		"DeleteGroups":   cl.ask(&kmsg.DeleteGroupsRequest{Groups: []string{"g"}}).(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode,
	} {
		if code != codeNotCoordinator {
			t.Errorf("%s: code %d", api, code)
		}
	}
	// ListGroups is not addressed to a coordinator; clients retry it on this code.
	if code := cl.ask(kmsg.NewPtrListGroupsRequest()).(*kmsg.ListGroupsResponse).ErrorCode; code != codeLoading {
		t.Errorf("ListGroups: code %d", code)
	}
	if code := cl.listOffset(5, 0, coordinator.OffsetsTopic, 0, -1, tsLatest).ErrorCode; code != codeNotLeader {
		t.Errorf("ListOffsets: code %d", code)
	}
	c.isolate(1, false)
	c.until("the coordinator answers again", func() bool { return cl.offsetFetchCode() == codeNone })
}

func TestHeartbeatSucceedsWhileTheCoordinatorLoads(t *testing.T) {
	c := newTestCluster(t, 3, clusterOptions{maxLag: time.Hour})
	c.topic(coordinator.OffsetsTopic, map[string]string{"min.insync.replicas": "2"}, 1, 2, 3)
	c.mustCommit(1, coordinator.OffsetsTopic, 1)
	c.nodes[3].stop() // holds back the high watermark, and with it the load
	if _, err := c.append(1, coordinator.OffsetsTopic, 1); err != nil {
		t.Fatal(err)
	}
	cl := c.nodes[1].serveClients()
	c.until("only heartbeats succeed", func() bool { return cl.heartbeatCode() == codeNone && cl.offsetFetchCode() == codeLoading })
	c.isolate(1, true)
	c.until("heartbeats are refused without confirmation", func() bool { return cl.heartbeatCode() == codeNotCoordinator })
}

func TestBrokerZeroCanBeThePreferredReplica(t *testing.T) {
	c := newTestCluster(t, 1, clusterOptions{racks: true})
	zero := &testNode{c: c, id: 0, fs: vfs.NewMem(0), path: "/log"}
	c.nodes[0] = zero
	zero.start()
	c.topic("t", nil, 1, 0)
	c.mustCommit(1, "t", 1)
	req := fetchReq(11, 0, 1, from{topic: "t"})
	req.Rack = "rack-0"
	if got := flatten(c.nodes[1].serveClients().ask(req).(*kmsg.FetchResponse))[0]; got.PreferredReadReplica != 0 {
		t.Errorf("answer %+v", got)
	}
}

func TestCoordinatorLoadsALogThatOpensLate(t *testing.T) {
	c := newTestCluster(t, 0, clusterOptions{})
	disk := vfs.NewFaulty(vfs.NewMem(1))
	c.nodes[1] = &testNode{c: c, id: 1, fs: disk, path: "/log"}
	c.nodes[1].start()
	cl := c.nodes[1].serveClients()
	var attempts atomic.Int32
	disk.SetHook(func(op vfs.Op) *vfs.Fault {
		if op.Kind == vfs.OpMkdir && strings.Contains(op.Path, coordinator.OffsetsTopic) && attempts.Add(1) <= 2 {
			return &vfs.Fault{Err: syscall.ENOSPC}
		}
		return nil
	})
	c.topic(coordinator.OffsetsTopic, nil, 1)
	c.until("the coordinator answers", func() bool { return cl.offsetFetchCode() == codeNone })
	if attempts.Load() <= 2 {
		t.Error("the disk was never full")
	}
}
