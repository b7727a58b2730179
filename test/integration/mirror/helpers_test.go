// Package mirror_test tests mirroring between in-process clusters, with Karst as the source.
package mirror_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// site is a cluster with a client. Its methods fail the test on any error.
type site struct{ testcluster.Cluster }

// startSite starts n brokers whose mirrors poll often. The caller's options override these
// settings.
func startSite(t *testing.T, n int, opts ...testcluster.Option) *site {
	t.Helper()
	often := testcluster.WithSettings("mirror.metadata.refresh.interval.ms=200")
	return &site{testcluster.Start(t, n, testcluster.WithLoopbackPort, testcluster.Lightweight, often, testcluster.CombineOptions(opts...))}
}

// address is the value of bootstrap.servers for a mirror of this site.
func (s *site) address() string { return strings.Join(s.Addresses(), ",") }

// tryCreate requests a mirror of a source. Settings are "name=value".
func (s *site) tryCreate(name string, from *site, dryRun bool, pairs ...string) kctlmsg.MirrorPlan {
	s.T.Helper()
	pairs = append([]string{"bootstrap.servers=" + from.address()}, pairs...)
	q := kctlmsg.CreateMirrorRequest{Name: name, DryRun: dryRun, Settings: testcluster.ParseSettings(pairs...)}
	plan, err := kctlmsg.CreateMirror.Call(s.Ctx(), s.Client, q)
	s.Must(err)
	return plan
}

func (s *site) create(name string, from *site, pairs ...string) kctlmsg.MirrorPlan {
	s.T.Helper()
	plan := s.tryCreate(name, from, false, pairs...)
	s.Must(plan.Err())
	return plan
}

// try sends a change and returns the response, which may be a rejection.
func (s *site) try(q kctlmsg.ChangeMirrorRequest) kctlmsg.ChangeMirrorResponse {
	s.T.Helper()
	reply, err := kctlmsg.ChangeMirror.Call(s.Ctx(), s.Client, q)
	s.Must(err)
	return reply
}

func (s *site) change(name string, action kctlmsg.MirrorAction, topics ...string) kctlmsg.ChangeMirrorResponse {
	s.T.Helper()
	reply := s.try(kctlmsg.ChangeMirrorRequest{Name: name, Action: action, Topics: topics})
	s.Must(reply.Err())
	return reply
}

// await returns the first status of a mirror, with all partitions, for which ok holds.
func (s *site) await(name, what string, ok func(kctlmsg.Mirror) bool) (m kctlmsg.Mirror) {
	s.T.Helper()
	q := kctlmsg.DescribeMirrorsRequest{Name: name, Partitions: true}
	s.Eventually(func() error {
		a, err := kctlmsg.DescribeMirrors.Call(s.Ctx(), s.Client, q)
		if err != nil || a.Err() != nil {
			return fmt.Errorf("status of %s: %v %s", name, err, a.Reason)
		}
		if m = a.Mirrors[0]; !ok(m) {
			return fmt.Errorf("waited for %s, and the status is %+v", what, m)
		}
		return nil
	})
	return m
}

func (s *site) status(name string) kctlmsg.Mirror {
	s.T.Helper()
	return s.await(name, "an answer", func(kctlmsg.Mirror) bool { return true })
}

func (s *site) awaitState(name, state string) kctlmsg.Mirror {
	s.T.Helper()
	return s.await(name, state, func(m kctlmsg.Mirror) bool { return m.State == state })
}

// awaitEnd waits until a mirror partition's high watermark is end, and its leader reports no lag.
func (s *site) awaitEnd(name, topic string, partition int32, end int64) kctlmsg.Mirror {
	s.T.Helper()
	return s.await(name, fmt.Sprintf("%s-%d to end at %d", topic, partition, end), func(m kctlmsg.Mirror) bool {
		all := topicOf(m, topic).Partitions
		return int(partition) < len(all) && all[partition].HighWatermark == end && all[partition].LagRecords == 0
	})
}

// topicOf returns the zero value if the mirror does not have the topic.
func topicOf(m kctlmsg.Mirror, name string) kctlmsg.MirrorTopic {
	for _, t := range m.Topics {
		if t.Name == name {
			return t
		}
	}
	return kctlmsg.MirrorTopic{}
}
