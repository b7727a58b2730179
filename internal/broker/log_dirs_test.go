package broker

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
)

// A move is accepted if the directory and the partition exist. A move to the log's current
// directory cancels an ongoing move.
func TestAlterReplicaLogDirs(t *testing.T) {
	r := newTestBroker(t, brokerOptions{})
	r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID()}},
		metadata.CreateTopic{ID: newID(), Name: "t", Partitions: [][]metadata.BrokerID{{1}, {2}}})
	c := r.dial()
	for _, x := range []struct {
		dir       string
		partition int32
		want      int16
	}{
		{"/log", 0, codeNone}, {"/elsewhere", 0, codeLogDirNotFound}, {"/log", 1, codeReplicaNotHere}, {"/log", 7, codeUnknownTopic},
	} {
		for version := range int16(3) {
			req := kmsg.NewPtrAlterReplicaLogDirsRequest()
			req.SetVersion(version)
			req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{
				Dir: x.dir, Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: "t", Partitions: []int32{x.partition}}},
			}}
			resp := c.ask(req).(*kmsg.AlterReplicaLogDirsResponse)
			if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 || resp.Topics[0].Partitions[0].ErrorCode != x.want {
				t.Errorf("version %d, %s, partition %d: %+v, want %d", version, x.dir, x.partition, resp.Topics, x.want)
			}
		}
	}
}
