//go:build virtualclock

package scenario

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/test/internal/check"
)

// deliveryTimeout allows for a member that holds its partitions until its 45 s session has expired.
const deliveryTimeout = time.Minute

// app is an application that reads a topic, with any number of instances.
type app struct {
	check.ConsumerSpec
	scenario        *scenario
	options         []kgo.Opt
	allowRedelivery bool          // it may receive a record again, or out of order
	processingTime  time.Duration // for the records of one poll

	instances []instance // the oldest first
	reads     atomic.Int64
}

type instance struct {
	*kgo.Client
	stopPolling func()
}

// newApp returns an application without instances. It must receive all records of the topic.
func (s *scenario) newApp(name, topic string, options ...kgo.Opt) *app {
	a := &app{
		Name: name, Process: s.load.NewProcessID(), Topic: topic, MaxDelay: deliveryTimeout,
		scenario: s, options: append(options, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted())),
	}
	s.apps = append(s.apps, a)
	s.T.Cleanup(a.stop)
	return a
}

// latest is auto.offset.reset=latest, the default of most clients. With it, a lost offset shows as
// missed records.
var latest = kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())

// start adds an instance.
func (a *app) start(more ...kgo.Opt) {
	cl := a.scenario.load.Client(slices.Concat(a.options, more)...)
	a.instances = append(a.instances, instance{cl, testkit.Run(a.scenario.T, func(ctx context.Context) error {
		for timeutil.Sleep(ctx.Done(), a.processingTime) {
			fetches := cl.PollFetches(ctx)
			fetches.EachRecord(a.recordRead)
			if err := fetches.Err(); err != nil && ctx.Err() == nil {
				a.scenario.logf("%s: %v", a.Name, err)
			}
		}
		return nil
	})})
}

func (a *app) recordRead(r *kgo.Record) {
	value, err := check.DecodePayload(r.Value)
	now := a.scenario.load.Now()
	x := check.Read{
		Process: a.Process, Seq: a.reads.Add(1), Partition: partitionOf(r), Offset: r.Offset,
		Value: value, Corrupt: err != nil, Committed: true, Invoke: now, Complete: now,
	}
	if a.allowRedelivery {
		x.Session = int(x.Seq)
	}
	a.scenario.load.Recorder.Read(x)
}

func partitionOf(r *kgo.Record) check.Partition {
	return check.Partition{Topic: r.Topic, Index: r.Partition}
}

// catchUp waits until the application has received all the records that it should.
func (a *app) catchUp() {
	a.scenario.T.Helper()
	testkit.Poll(a.scenario.T, 10*time.Second, deliveryTimeout, func() error {
		found := check.Deliveries(a.scenario.load.History(), a.ConsumerSpec)
		return testkit.ErrorUnless(len(found) == 0, "%d anomalies, first %v", len(found), found[:min(1, len(found))])
	})
}

// commit is for an application with one instance.
func (a *app) commit() error { return a.instances[0].CommitUncommittedOffsets(a.scenario.Ctx()) }

func (a *app) stopOldest() {
	a.instances[0].stopPolling()
	a.instances[0].Close()
	a.instances = a.instances[1:]
}

func (a *app) stop() {
	for len(a.instances) > 0 {
		a.stopOldest()
	}
}
