package restore

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// commit appends a group's offset in partition 0 of a topic to p, which is of __consumer_offsets.
// A nil offset is a tombstone.
func (p *oldPartition) commit(producerID int64, groupID, topic string, offset *group.Offset) {
	record := &group.OffsetRecord{Group: groupID, Topic: topic, Offset: offset}
	p.append(producerID, group.AppendKey(nil, record), group.AppendValue(nil, record))
}

// backUpGroup backs up the topic t, in which the group g has offset 4. It returns the partitions
// of t and of __consumer_offsets.
func (r *testCluster) backUpGroup() (records, offsets *oldPartition) {
	old := r.oldCluster()
	records, offsets = old.topic("t", 1)[0], old.topic(metadata.OffsetsTopic, 1)[0]
	records.write(6)
	offsets.commit(0, "g", "t", &group.Offset{Offset: 4})
	old.backUp()
	return records, offsets
}

func TestCommittedGroupOffsetsAreRestored(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		p, offsets := old.topic("t", 1)[0], old.topic(metadata.OffsetsTopic, 1)[0]
		p.write(6)
		for _, id := range []string{"plain", "deleted", "aborted", "decided", "undecided"} {
			offsets.commit(0, id, "t", &group.Offset{Offset: 1})
		}
		offsets.commit(0, "plain", "t", &group.Offset{Offset: 2, Metadata: "note"})
		offsets.commit(0, "deleted", "t", nil)
		offsets.commit(0, "other topic", "other", &group.Offset{Offset: 2})
		offsets.commit(0, "earlier topic", "t", &group.Offset{Offset: 2, ExpireTime: -1, TopicID: uuid.UUID{9}})
		offsets.commit(1, "aborted", "t", &group.Offset{Offset: 3})
		offsets.endTxn(1, false)
		prepareCommit := old.beginTxn(2, offsets)
		offsets.commit(2, "decided", "t", &group.Offset{Offset: 4})
		prepareCommit()
		old.beginTxn(3, offsets)
		offsets.commit(3, "undecided", "t", &group.Offset{Offset: 5})
		states := old.topic(metadata.ShareStateTopic, 1)[0]
		for id, topic := range map[string]uuid.UUID{"queue": p.id.Topic, "other queue": {9}} {
			key := share.Key{Group: id, Topic: topic}
			record := share.StateRecord{Key: key, State: &share.State{Start: 3}}
			states.append(0, record.EncodeKey(), record.EncodeValue())
		}
		old.backUp()

		var got []string
		r.commitGroups = func(groups []group.RestoredOffsets) []*wire.PbGroupCopied {
			for _, g := range groups {
				for at, o := range g.Offsets {
					got = append(got, fmt.Sprintf("%s share=%t %s-%d %d %q",
						g.ID, g.Share, at.Topic, at.Partition, o.Offset, o.Metadata))
				}
			}
			return nil
		}
		r.start(kctlmsg.RestoreRequest{Topic: "t", As: "u"})
		r.settle(kctlmsg.RestoreDone)
		want := []string{
			`aborted share=false u-0 1 ""`, `decided share=false u-0 4 ""`, `plain share=false u-0 2 "note"`,
			`queue share=true u-0 3 ""`, `undecided share=false u-0 1 ""`,
		}
		if !slices.Equal(got, want) {
			t.Errorf("the committed offsets are\n%q, want\n%q", got, want)
		}
	})
}

func TestRedeliveredShareGroupRecordsAreCounted(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		p := old.topic("t", 1)[0]
		p.write(9)
		record := share.StateRecord{
			Key: share.Key{Group: "queue", TopicPartition: share.TopicPartition{Topic: p.id.Topic}},
			State: &share.State{Start: 2, Complete: -1, Batches: []share.StateBatch{
				{First: 2, Last: 2, Deliveries: 1},
				{First: 3, Last: 6, Status: share.RecordAcknowledged, Deliveries: 1},
				{First: 7, Last: 7, Status: share.RecordArchived, Deliveries: 1},
			}},
		}
		old.topic(metadata.ShareStateTopic, 1)[0].append(0, record.EncodeKey(), record.EncodeValue())
		old.backUp()
		r.commitGroups = func([]group.RestoredOffsets) []*wire.PbGroupCopied {
			return []*wire.PbGroupCopied{{Outcome: wire.PbGroupCopied_DONE}}
		}
		r.start(topicT)
		wantNote(t, r.settle(kctlmsg.RestoreDone).Notes,
			`"queue" will receive records that it has already processed (about 5 finished jobs)`)
	})
}

func TestTopicStaysClosedUntilCoordinatorResponds(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		r.backUpGroup()
		var resp atomic.Pointer[wire.PbGroupCopied]
		resp.Store(&wire.PbGroupCopied{Outcome: wire.PbGroupCopied_RETRY, Reason: "is loading"})
		r.commitGroups = func([]group.RestoredOffsets) []*wire.PbGroupCopied {
			return []*wire.PbGroupCopied{resp.Load()}
		}
		r.start(topicT)
		wantNote(t, r.settle(kctlmsg.RestoreRunning).Errors, `"g" is loading`)
		if _, err := r.produce("t"); err == nil {
			t.Error("the topic is open before its groups have their offsets")
		}

		resp.Store(&wire.PbGroupCopied{Outcome: wire.PbGroupCopied_REFUSED, Reason: "has members"})
		wantNote(t, r.settle(kctlmsg.RestoreDone).Notes, `"g" has members`)
	})
}

func TestLostGroupOffsetsAreSkippedOnlyWithPartial(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		records, offsets := r.backUpGroup()
		r.store.SetRawObject(offsets.dataObjects[0], nil)
		r.start(topicT)
		wantNote(t, r.settle(kctlmsg.RestoreFailed).Errors, "--partial")

		r.start(kctlmsg.RestoreRequest{Topic: "t", Partial: true})
		status := r.settle(kctlmsg.RestoreDone)
		wantNote(t, status.Notes, "groups may be restored with older offsets")
		if len(status.Lost) != 1 || status.Lost[0].Topic != metadata.OffsetsTopic {
			t.Errorf("the restore has lost %+v", status.Lost)
		}
		r.wantLog("t", 0, records.batches)
	})
}

func TestMissingGroupSettingsAreReported(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		old.topic("t", 1)[0].write(6)
		old.topic(metadata.OffsetsTopic, 1)[0].commit(0, "g", "t", &group.Offset{Offset: 4})
		old.apply(metadata.SetConfigs{
			Resource: metadata.Resource{Type: metadata.ResourceGroup, Name: "g"},
			Set:      map[string]string{"share.isolation.level": "read_committed"},
		})
		old.backUp()
		r.start(topicT)
		wantNote(t, r.settle(kctlmsg.RestoreDone).Notes, "share.isolation.level=read_committed")
	})
}
