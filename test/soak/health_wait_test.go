package soak

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/test/internal/check"
)

// This file checks `kctl cluster health --wait`, on which rolling restarts depend.

func (w *world) waitForHealth(s *site, timeout string) commandResult {
	return w.runKctl(s, "cluster", "health", "--wait", "--brokers", fmt.Sprint(len(s.brokers)), "--timeout", timeout)
}

// awaitBrokers waits until a site reports that all its brokers are up and in sync, and checks that
// report. Around a fault, the report may become untrue at any moment, and is not checked.
func (w *world) awaitBrokers(s *site) error {
	done := w.waitForHealth(s, "10s")
	if since := done.began.Add(-metadataLag); done.status == 0 && !w.disturbed(since) {
		problems, err := w.checkHealthWait(s, done)
		if !w.disturbed(since) {
			w.reportViolations(invAccurateStatus, s.name, problems...)
		}
		return err
	}
	return done.err()
}

// requireHealthWaits checks that the command does not succeed while a broker is down.
func (w *world) requireHealthWaits(down *broker) {
	if done := w.waitForHealth(down.site, "1s"); done.status == 0 {
		w.reportViolations(invAccurateStatus, down.site.name, fmt.Sprintf("`%s` has not waited: %s is down", done.command, down))
	}
}

// checkHealthWait checks that the brokers' metadata shows a fully replicated cluster. One such
// broker is enough, because the others may learn of the last change a moment later.
func (w *world) checkHealthWait(s *site, done commandResult) (problems []string, err error) {
	err = w.withClient(s, admin, func(ctx context.Context, cl *kgo.Client) error {
		var absent error
		reassigning := map[check.Partition]bool{}
		for _, b := range s.brokers {
			before := readReassignments(ctx, cl, reassigning)
			m, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, cl.Broker(b.id))
			if err = errors.Join(before, err, readReassignments(ctx, cl, reassigning)); err != nil {
				return err
			}
			absent = fullyReplicated(m, len(s.brokers), reassigning)
			if absent == nil {
				break
			}
		}
		if absent != nil {
			problems = []string{fmt.Sprintf("`%s` has not waited: %v", done.command, absent)}
		}
		w.tally.add("judged", "waits for health", 1)
		return nil
	})
	return problems, err
}

func readReassignments(ctx context.Context, cl *kgo.Client, reassigning map[check.Partition]bool) error {
	listed, err := kmsg.NewPtrListPartitionReassignmentsRequest().RequestWith(ctx, cl)
	if err != nil {
		return err
	}
	for _, t := range listed.Topics {
		for _, p := range t.Partitions {
			reassigning[check.Partition{Topic: t.Topic, Index: p.Partition}] = true
		}
	}
	return kerr.ErrorForCode(listed.ErrorCode)
}

// fullyReplicated returns an error unless all brokers are listed, and every partition that is not
// being reassigned has a full ISR.
func fullyReplicated(m *kmsg.MetadataResponse, brokers int, reassigning map[check.Partition]bool) error {
	for _, t := range m.Topics {
		for _, p := range t.Partitions {
			if at := (check.Partition{Topic: *t.Topic, Index: p.Partition}); len(p.ISR) < len(p.Replicas) && !reassigning[at] {
				return fmt.Errorf("%s has the ISR %v of %v", at, p.ISR, p.Replicas)
			}
		}
	}
	return errorUnless(len(m.Brokers) >= brokers, "%d of %d brokers are there", len(m.Brokers), brokers)
}

func TestFullyReplicatedRequiresAllBrokersAndFullISRs(t *testing.T) {
	for _, c := range []struct {
		brokers, inSync   int
		reassigning, want bool
	}{{3, 3, false, true}, {2, 3, false, false}, {3, 2, false, false}, {3, 2, true, true}} {
		p := kmsg.MetadataResponseTopicPartition{Replicas: make([]int32, 3), ISR: make([]int32, c.inSync)}
		m := &kmsg.MetadataResponse{
			Brokers: make([]kmsg.MetadataResponseBroker, c.brokers),
			Topics:  []kmsg.MetadataResponseTopic{{Topic: new("t"), Partitions: []kmsg.MetadataResponseTopicPartition{p}}},
		}
		if err := fullyReplicated(m, 3, map[check.Partition]bool{{Topic: "t"}: c.reassigning}); (err == nil) != c.want {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
