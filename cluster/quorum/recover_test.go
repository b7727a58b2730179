package quorum

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// One of three nodes continues alone with its whole log. The others are fenced when they return,
// and new nodes form a quorum with it.
func TestRecoverFromALostQuorum(t *testing.T) {
	tr := begin(t, quorumConfig{nodes: 3, disk: true})
	tr.leader().create(t, 0, 20)
	tr.awaitSameImage()
	im, err := tr.leader().Image().AfterRecovery(metadata.MinRecoveryEpochJump)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Recover(tr.dirs[0], RecoverOptions{DryRun: true}); !errors.As(err, new(*LockedError)) {
		t.Errorf("with the directory in use: %v", err)
	}
	for _, m := range tr.all() {
		tr.kill(m)
	}
	dry, err := Recover(tr.dirs[0], RecoverOptions{DryRun: true})
	if err != nil {
		t.Fatal(err)
	}
	done, err := Recover(tr.dirs[0], RecoverOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if done.Server.ID != serverOf(1).ID || len(done.Abandoned) != 2 || done.Generation != 2 || done.Topics != 20 {
		t.Errorf("recovered %+v", done)
	}
	if dry.Index != done.Index || dry.Generation != done.Generation || len(dry.Abandoned) != 2 {
		t.Errorf("announced %+v, done %+v", dry, done)
	}
	first := tr.start(1, Options{}, nil)
	if err := first.Barrier(context.Background()); err != nil {
		t.Fatal(err)
	}
	if first.Image().Checksum() != im.Checksum() || first.RecoveryGeneration() != 2 {
		t.Errorf("image %x, was %x; generation %d", first.Image().Checksum(), im.Checksum(), first.RecoveryGeneration())
	}
	second := tr.start(2, Options{}, nil)
	if err := first.CheckRecoveryGeneration(second.RecoveryGeneration()); !errors.As(err, new(*StaleGenerationError)) {
		t.Errorf("the recovered node meets an old one: %v", err)
	}
	if err := second.CheckRecoveryGeneration(first.RecoveryGeneration()); !errors.As(err, new(*StaleGenerationError)) {
		t.Errorf("an old node meets the recovered one: %v", err)
	}
	if err := second.stop(); !errors.As(err, new(*StaleGenerationError)) {
		t.Errorf("the old node ends with %v", err)
	}
	tr.kill(second)
	fresh := tr.start(4, Options{Dir: t.TempDir()}, nil)
	if err := first.CheckRecoveryGeneration(fresh.RecoveryGeneration()); err != nil {
		t.Errorf("a new node: %v", err)
	}
	first.change(t, first.AddNonvoter, fresh.ServerID())
	first.change(t, first.AddVoter, fresh.ServerID())
	tr.awaitSameImage()
	if fresh.RecoveryGeneration() != 2 {
		t.Errorf("a new node has generation %d", fresh.RecoveryGeneration())
	}
	first.create(t, 20, 21)
}

func TestRecoverDryRunMatchesRealRunWithSnapshot(t *testing.T) {
	dir, _ := populatedDir(t, 2)
	dry, err := Recover(dir, RecoverOptions{DryRun: true})
	done, err2 := Recover(dir, RecoverOptions{})
	if err != nil || err2 != nil || dry.Topics != 60 || !reflect.DeepEqual(dry, done) {
		t.Errorf("announced %+v, %v; done %+v, %v", dry, err, done, err2)
	}
}

func TestRepeatedRecoveryOfSameDiskRaisesGenerationAndEpochs(t *testing.T) {
	began := time.Now()
	old := start(t, Options{Dir: t.TempDir()})
	old.create(t, 0, 1)
	old.mustStop(t)
	numbers := func(r *running) [3]int64 {
		first, _ := r.Image().Topic(topic(0).Name)
		return [3]int64{int64(first.Partitions[0].LeaderEpoch), r.Image().NextProducerID(), int64(r.RecoveryGeneration())}
	}
	used := numbers(old)
	for _, after := range []time.Duration{time.Minute, 2 * time.Minute, 24 * time.Hour, 25 * time.Hour} {
		dir := copyDir(t, old.o.Dir)
		done, err := Recover(dir, RecoverOptions{Now: time.Now().Add(after)})
		if err != nil || done.LastChange.Before(began.Add(-time.Second)) {
			t.Fatalf("got %+v, %v", done, err)
		}
		r := start(t, Options{Dir: dir, Applied: old.AppliedPosition()})
		if err := errors.Join(r.Barrier(t.Context()), r.CheckForRollback()); err != nil || r.Term() < termGap {
			t.Fatalf("term %d: %v", r.Term(), err)
		}
		for i, n := range numbers(r) {
			if n < used[i]+10_000 {
				t.Errorf("after %s, %v follow %v", after, numbers(r), used)
			}
		}
		used = numbers(r)
	}
}

func TestRecoverNeedsAMember(t *testing.T) {
	_, err := Recover(t.TempDir(), RecoverOptions{DryRun: true})
	if !errors.As(err, new(*IdentityError)) || !strings.Contains(err.Error(), "does not belong to any cluster") {
		t.Errorf("an empty directory: %v", err)
	}
	if s, ok, err := ReadServerIdentity(t.TempDir()); ok || err != nil {
		t.Errorf("an empty directory is of %+v, %v", s, err)
	}
	r := start(t, Options{Dir: t.TempDir(), LocalID: 3})
	if s, ok, err := ReadServerIdentity(r.o.Dir); !ok || err != nil || s.Broker != 3 || s.ID != r.ServerID() {
		t.Errorf("%+v, %v, %v", s, ok, err)
	}
}

func TestChecksumsOfRecentImagesAreKept(t *testing.T) {
	var c checksums
	for i := uint64(1); i <= checksumsKept+10; i++ {
		c.add(2*i, i)
	}
	for _, want := range []struct {
		index, sum uint64
		ok         bool
	}{
		{2 * (checksumsKept + 10), checksumsKept + 10, true},
		{2 * 11, 11, true},
		{2 * 10, 0, false}, // no longer kept
		{25, 0, false},     // never existed
		{0, 0, false},
		{1 << 40, 0, false},
	} {
		if sum, ok := c.at(want.index); ok != want.ok || ok && sum != want.sum {
			t.Errorf("at %d: %d, %v", want.index, sum, ok)
		}
	}
}

// After a barrier, a node has every change that any node acknowledged before it.
func TestBarrierSeesWhatOthersWrote(t *testing.T) {
	tr := begin(t, quorumConfig{nodes: 3})
	tr.leader()
	nodes := tr.all()
	for n := range 30 {
		writer, reader := nodes[n%3], nodes[(n+1)%3]
		if err := writer.Propose(context.Background(), topic(n)); err != nil {
			t.Fatal(err)
		}
		if err := reader.Barrier(context.Background()); err != nil {
			t.Fatal(err)
		}
		if _, ok := reader.Image().Topic(topic(n).Name); !ok {
			t.Errorf("node %d does not see topic %d of node %d", reader.id, n, writer.id)
		}
	}
}

// The test also checks that the entries stay within their size limits.
func TestManyCommandsOfAFollowerKeepTheirOrder(t *testing.T) {
	tr := begin(t, quorumConfig{nodes: 3})
	f := tr.followers()[0]
	var cs []metadata.Command
	for n := range 600 {
		cs = append(cs, topic(n), metadata.DeleteTopic{ID: topic(n).ID})
	}
	cs = append(cs, topic(3))
	for i, err := range f.ProposeEach(context.Background(), cs) {
		if err != nil {
			t.Fatalf("command %d: %v", i, err)
		}
	}
	if n := f.Image().TopicCount(); n != 1 {
		t.Errorf("%d topics", n)
	}
}
