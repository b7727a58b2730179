package archive_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// restorable returns the options of a cluster that backs up every topic and whose groups rebalance
// quickly.
func restorable(more ...testcluster.Option) []testcluster.Option {
	return append([]testcluster.Option{
		testcluster.WithSettings("karst.backup=true", "group.initial.rebalance.delay.ms=0"),
		testcluster.WithSettings("share.coordinator.state.topic.num.partitions=2"),
	}, more...)
}

// createCompleteBackup makes a backup that is not partial.
func (s *testCluster) createCompleteBackup() kctlmsg.Backup {
	s.T.Helper()
	var p kctlmsg.Backup
	s.Eventually(func() error { // the elections that the tests provoke cause partial backups
		ticket := rand.Text()
		for {
			a, err := callController(s, kctlmsg.CreateBackup, kctlmsg.CreateBackupRequest{Ticket: ticket})
			if err != nil {
				return err
			} else if a.Backup == nil {
				continue
			} else if p = *a.Backup; p.Partial {
				return fmt.Errorf("the point is partial: %v", p.Lagging)
			}
			return nil
		}
	})
	return p
}

// callController sends a request to each running broker until it reaches the controller.
func callController[Q any, A interface{ AsFailure() kctlmsg.Failure }](s *testCluster, m kctlmsg.Method[Q, A], q Q,
) (a A, err error) {
	s.T.Helper()
	s.Eventually(func() error {
		for _, i := range s.RunningBrokers() {
			ctx, cancel := context.WithTimeout(context.Background(), testcluster.RequestTimeout)
			a, err = m.Call(ctx, s.Client.SeedBrokers()[i], q)
			cancel()
			if err != nil {
				continue
			}
			f := a.AsFailure()
			failover := f.Code == kerr.NotController.Code || f.Code == kerr.RequestTimedOut.Code // as for kctl
			err = f.Err()
			if !failover {
				return nil
			}
		}
		return err
	})
	return a, err
}

func (s *testCluster) startRestore(q kctlmsg.RestoreRequest) (kctlmsg.RestorePlan, error) {
	s.T.Helper()
	q.ID, q.OwnerIsGone = rand.Text(), q.TakeOver // checking that the owner is gone takes 30 s
	return callController(s, kctlmsg.StartRestore, q)
}

// awaitRestore returns the controller's first status for which ok holds.
func (s *testCluster) awaitRestore(what string, ok func(kctlmsg.RestoreStatus) bool) (r kctlmsg.RestoreStatus) {
	s.T.Helper()
	s.Eventually(func() error {
		for _, a := range s.describe("") {
			if a.Restore != nil {
				if r = *a.Restore; ok(r) {
					return nil
				}
			}
		}
		return fmt.Errorf("waited for %s of the restore, and its status is %+v", what, r)
	})
	return r
}

// restoreEnds waits until the restore with this id has stopped, which must be in the given state.
func (s *testCluster) restoreEnds(id, state string) kctlmsg.RestoreStatus {
	s.T.Helper()
	r := s.awaitRestore("the end", func(r kctlmsg.RestoreStatus) bool { return r.ID == id && r.State != kctlmsg.RestoreRunning })
	if r.State != state {
		s.T.Fatalf("the restore has ended as %+v, want %s", r, state)
	}
	s.AwaitLatestMetadata()
	s.Client.ForceMetadataRefresh()
	return r
}

// restore runs a restore to completion, and returns its plan with the final notes.
func (s *testCluster) restore(q kctlmsg.RestoreRequest) kctlmsg.RestorePlan {
	s.T.Helper()
	plan, err := s.startRestore(q)
	s.Must(err)
	plan.Notes = append(plan.Notes, s.restoreEnds(plan.ID, kctlmsg.RestoreDone).Notes...)
	return plan
}

func (s *testCluster) wantRestoreRejected(q kctlmsg.RestoreRequest, words string) {
	s.T.Helper()
	if _, err := s.startRestore(q); err == nil || !strings.Contains(err.Error(), words) {
		s.T.Errorf("%+v: %v, want a refusal with %q", q, err, words)
	}
}

func (s *testCluster) wantNote(notes []kctlmsg.Note, words string) {
	s.T.Helper()
	if !slices.ContainsFunc(notes, func(n kctlmsg.Note) bool { return strings.Contains(n.Text, words) }) {
		s.T.Errorf("no note has %q: %v", words, notes)
	}
}

// editBackup applies commands to the metadata image in a backup. This creates states that normally
// last only a moment.
func (s *testCluster) editBackup(name string, commands func(*metadata.Image) []metadata.Command) {
	s.T.Helper()
	parsed, _ := archive.ParseObjectName(name)
	p, err := backupstore.Read(s.Ctx(), s.store, parsed)
	s.Must(err)
	for _, c := range commands(p.Image) {
		p.Image, _, err = p.Image.Apply(p.Image.Index(), c)
		s.Must(err)
	}
	object, err := p.Encode()
	s.Must(err)
	s.Must(s.store.Put(s.Ctx(), archive.BackupKey(parsed), objstore.BytesBody(object)))
}

// decideCommit makes a backup look as if it had been taken between a commit decision and its
// markers.
func (s *testCluster) decideCommit(savedBackup, transactionalID string) {
	s.T.Helper()
	s.editBackup(savedBackup, func(im *metadata.Image) []metadata.Command {
		t, _ := im.Txn(transactionalID)
		return []metadata.Command{metadata.PrepareTxn{
			ID: t.ID, Revision: t.Revision, Commit: true, Epoch: t.Epoch + 1, LastEpoch: t.Epoch, NextProducerID: -1,
		}}
	})
}

// leaveOpen writes a value to partition 0, and an offset for the group, in a transaction that stays
// open. Both the group and the transactional id have the value as their name.
func (s *testCluster) leaveOpen(topic, value string, offset int64) {
	s.T.Helper()
	c := s.NewClient(kgo.TransactionalID(value), kgo.TransactionTimeout(10*time.Minute))
	s.Must(c.BeginTransaction())
	s.Must(c.ProduceSync(s.Ctx(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
	id, epoch, err := c.ProducerID(s.Ctx())
	s.Must(err)
	q := kmsg.NewPtrTxnOffsetCommitRequest()
	q.TransactionalID, q.Group, q.ProducerID, q.ProducerEpoch = value, value, id, epoch
	q.Topics = []kmsg.TxnOffsetCommitRequestTopic{{
		Topic: topic, TopicID: s.idOf(topic),
		Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}},
	}}
	s.Eventually(func() error {
		a, err := q.RequestWith(s.Ctx(), c)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(a.Topics[0].Partitions[0].ErrorCode)
	})
}

func (s *testCluster) detailOf(topic string) kadm.TopicDetail {
	s.T.Helper()
	q := kmsg.NewPtrMetadataRequest()
	q.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	a, err := q.RequestWith(s.Ctx(), s.Client)
	s.Must(err)
	t := a.Topics[0]
	d := kadm.TopicDetail{ID: t.TopicID, Err: kerr.ErrorForCode(t.ErrorCode), Partitions: kadm.PartitionDetails{}}
	for _, p := range t.Partitions {
		d.Partitions[p.Partition] = kadm.PartitionDetail{Leader: p.Leader, LeaderEpoch: p.LeaderEpoch, Replicas: p.Replicas}
	}
	return d
}

func (s *testCluster) idOf(topic string) (id uuid.UUID) {
	s.T.Helper()
	s.Eventually(func() error {
		d := s.detailOf(topic)
		id = uuid.UUID(d.ID)
		return d.Err
	})
	return id
}

// dataObjectsOf returns the names of a partition's data objects.
func (s *testCluster) dataObjectsOf(topic uuid.UUID, partition int32) []string {
	s.T.Helper()
	names := s.list(archive.PartitionPrefix(metadata.PartitionID{Topic: topic, Partition: partition}))
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".piece") })
}

// blockReads blocks the brokers' reads of a partition's data objects, except for the first few
// objects that they request. A new leader may read those again.
func (s *testCluster) blockReads(topic uuid.UUID, partition int32, few int) (release func()) {
	prefix := archive.PartitionPrefix(metadata.PartitionID{Topic: topic, Partition: partition})
	hold := make(chan struct{})
	var mu sync.Mutex
	var asked []string
	s.s3.SetFaultFunc(func(r objstoretest.Request) (f objstoretest.Fault) {
		if r.Op != objstore.OpGet || !strings.Contains(r.Name, prefix) || !strings.HasSuffix(r.Name, ".piece") {
			return f
		}
		mu.Lock()
		defer mu.Unlock()
		if !slices.Contains(asked, r.Name) {
			asked = append(asked, r.Name)
		}
		if slices.Index(asked, r.Name) >= few {
			f.Hold = hold
		}
		return f
	})
	release = sync.OnceFunc(func() { close(hold) })
	s.T.Cleanup(release)
	return release
}

func (s *testCluster) settingOf(topic, name string) string {
	s.T.Helper()
	described, err := s.Admin.DescribeTopicConfigs(s.Ctx(), topic)
	s.Must(errors.Join(err, described[0].Err))
	all := described[0].Configs
	return all[slices.IndexFunc(all, func(c kadm.Config) bool { return c.Key == name })].MaybeValue()
}

// commitOffset commits in partition 0.
func (s *testCluster) commitOffset(group, topic string, offset int64) {
	s.T.Helper()
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: topic, At: offset, LeaderEpoch: -1, Metadata: "by " + group})
	s.Eventually(func() error { return s.Admin.CommitAllOffsets(s.Ctx(), group, offsets) })
}

// wantOffset checks the stable offset of a group in partition 0; -1 is none.
func (s *testCluster) wantOffset(group, topic string, want int64) {
	s.T.Helper()
	var fetched kadm.OffsetResponses
	s.Eventually(func() (err error) {
		fetched, err = groupoffsets.Fetch(kadm.RequireStable(s.Ctx()), s.Admin, group)
		if errors.Is(err, kerr.GroupIDNotFound) {
			return nil
		}
		return errors.Join(err, fetched.Error())
	})
	if o, ok := fetched.Lookup(topic, 0); ok && o.At != want || !ok && want >= 0 {
		s.T.Errorf("group %s is at %d of %s (found: %v), want %d", group, o.At, topic, ok, want)
	}
}

// wantValues writes one more value to partition 0 and then checks its committed values. This shows
// that the topic accepts writes, has no open transaction, and has no other records.
func (s *testCluster) wantValues(topic string, want ...string) {
	s.T.Helper()
	last := "last-" + rand.Text()
	c := s.NewClient()
	defer c.Close()
	s.Must(c.ProduceSync(s.Ctx(), &kgo.Record{Topic: topic, Key: []byte(last), Value: []byte(last)}).FirstErr())
	from := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}
	reader := s.NewClient(kgo.ConsumePartitions(from), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer reader.Close()
	var got []string
	for ctx := s.Ctx(); !slices.Contains(got, last); {
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
		if ctx.Err() != nil {
			s.T.Fatalf("%s is stuck after %q", topic, got)
		}
	}
	if got = got[:len(got)-1]; !slices.Equal(got, want) {
		s.T.Errorf("%s has %q, want %q", topic, got, want)
	}
}

// consumeInShareGroup reads and accepts n records as the only member of a share group. The group
// starts at the beginning of a topic that it has not read before.
func (s *testCluster) consumeInShareGroup(group, topic string, n int) (values []string) {
	s.T.Helper()
	q := kmsg.NewPtrIncrementalAlterConfigsRequest()
	q.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "share.auto.offset.reset", Value: new("earliest")},
		},
	}}
	a, err := q.RequestWith(s.Ctx(), s.Client)
	s.Must(err)
	s.Must(kerr.ErrorForCode(a.Resources[0].ErrorCode))
	c := s.NewClient(kgo.ShareGroup(group), kgo.ConsumeTopics(topic))
	defer c.Close()
	for ctx := s.Ctx(); len(values) < n; {
		c.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			values = append(values, string(r.Value))
			r.Ack(kgo.AckAccept)
		})
		s.Must(ctx.Err())
	}
	s.Must(c.FlushAcks(s.Ctx()))
	return values
}

// awaitRetention returns once retention has run on the cluster's only broker.
func (s *testCluster) awaitRetention() {
	s.T.Helper()
	topic := "probe-" + rand.Text()
	s.CreateTopic(topic, 1, "retention.ms=1", "karst.backup=false")
	for end := range int64(2) { // the second round began after the call
		s.Produce(topic, 0, "old")
		s.awaitOffset(topic, 0, logStart, end+1)
	}
}
