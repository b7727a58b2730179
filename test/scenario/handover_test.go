//go:build virtualclock

package scenario

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

const handoverTopic, handoverPartitions = "t", 8

// handoverScenario is four brokers that are 10 ms apart, and a nearby producer with acks=1.
type handoverScenario struct {
	testcluster.Cluster
	timeouts atomic.Int32 // warnings about handovers

	mu      sync.Mutex
	acked   map[string]bool
	slowest time.Duration
}

// Write receives the brokers' logs.
func (s *handoverScenario) Write(line []byte) (int, error) {
	if strings.Contains(string(line), testkit.HandoverTimeout) {
		s.timeouts.Add(1)
	}
	return brokerLog{s.T}.Write(line)
}

func startHandoverScenario(t *testing.T, automaticElections bool, settings ...string) *handoverScenario {
	s := &handoverScenario{acked: map[string]bool{}}
	s.T = t
	s.Cluster = testcluster.Start(t, 4, testcluster.WithLogWriter(s),
		testcluster.WithTopic(handoverTopic, handoverPartitions, "min.insync.replicas=2"),
		testcluster.WithSettings(append(settings, "auto.leader.rebalance.enable="+strconv.FormatBool(automaticElections))...))
	for _, b := range s.Brokers {
		b.DelayTo(10*time.Millisecond, s.Brokers...)
	}
	return s
}

// produceDuring writes a record every millisecond while change runs.
func (s *handoverScenario) produceDuring(change func()) {
	producer := s.NewClient(kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite(), kgo.RecordRetries(3))
	stop := testkit.Run(s.T, func(ctx context.Context) error {
		for i := 0; timeutil.Sleep(ctx.Done(), time.Millisecond); i++ {
			r := &kgo.Record{Topic: handoverTopic, Value: []byte(strconv.Itoa(i))}
			r.Partition = int32(i % handoverPartitions)
			sent := time.Now()
			producer.Produce(s.T.Context(), r, func(r *kgo.Record, err error) {
				s.mu.Lock()
				defer s.mu.Unlock()
				if err != nil {
					s.T.Errorf("record %s: %v", r.Value, err)
				}
				s.acked[string(r.Value)], s.slowest = true, max(s.slowest, time.Since(sent))
			})
		}
		return nil
	})
	time.Sleep(100 * time.Millisecond)
	change()
	time.Sleep(100 * time.Millisecond)
	stop()
	s.Must(producer.Flush(s.Ctx()))
}

func (s *handoverScenario) partitions() kadm.PartitionDetails {
	s.AwaitLatestMetadata()
	time.Sleep(20 * time.Millisecond) // the client caches metadata
	topics, err := s.Admin.ListTopics(s.Ctx(), handoverTopic)
	s.Must(err)
	return topics[handoverTopic].Partitions
}

// reassign gives each partition the replicas that target returns.
func (s *handoverScenario) reassign(target func(replicas []int32) []int32) {
	var reassignments kadm.AlterPartitionAssignmentsReq
	for _, p := range s.partitions() {
		reassignments.Assign(handoverTopic, p.Partition, target(p.Replicas))
	}
	done, err := s.Admin.AlterPartitionAssignments(s.Ctx(), reassignments)
	s.Must(err)
	s.Must(done.Error())
}

func rotated(replicas []int32) []int32 { return append(replicas[1:], replicas[0]) }

// electPreferred returns the number of partitions whose preferred leader is not available.
func (s *handoverScenario) electPreferred() (unavailable int) {
	response, err := kmsg.NewPtrElectLeadersRequest().RequestWith(s.Ctx(), s.Client.SeedBrokers()[0])
	s.Must(err)
	for _, topic := range response.Topics {
		for _, p := range topic.Partitions {
			if p.ErrorCode == kerr.PreferredLeaderNotAvailable.Code {
				unavailable++
			}
		}
	}
	return unavailable
}

func (s *handoverScenario) awaitPreferredLeaders() {
	s.AwaitPartitions(func(p kmsg.MetadataResponseTopicPartition) bool {
		return p.Leader == p.Replicas[0] && len(p.Replicas) <= 3
	})
}

// lost counts the acknowledged records that the topic does not have.
func (s *handoverScenario) lost() int {
	time.Sleep(time.Second) // for the high watermarks
	ends, err := s.Admin.ListEndOffsets(s.Ctx(), handoverTopic)
	s.Must(err)
	s.Must(ends.Error())
	missing := maps.Clone(s.acked)
	for p, end := range ends[handoverTopic] {
		for _, r := range s.Records(handoverTopic, p, int(end.Offset)) {
			delete(missing, string(r.Value))
		}
	}
	return len(missing)
}

func TestPlannedLeaderChangesLoseNoRecordWithAcks1(t *testing.T) {
	for name, change := range map[string]func(*handoverScenario){
		"shutdown": func(s *handoverScenario) {
			s.Brokers[1].Restart()
		},
		"drain": func(s *handoverScenario) {
			_, err := kctlmsg.DrainBroker.Call(s.Ctx(), s.Client.SeedBrokers()[2], kctlmsg.DrainRequest{Broker: 2})
			s.Must(err)
		},
		"requested election": func(s *handoverScenario) {
			s.reassign(rotated)
			s.electPreferred()
		},
		"automatic election": func(s *handoverScenario) {
			s.reassign(rotated)
			s.awaitPreferredLeaders()
		},
		"reassignment that adds a replica": func(s *handoverScenario) {
			s.reassign(func(r []int32) []int32 { return []int32{r[1], r[2], 1 + 2 + 3 + 4 - r[0] - r[1] - r[2]} })
			s.awaitPreferredLeaders()
		},
		"reassignment that only removes the leader": func(s *handoverScenario) {
			s.reassign(func(r []int32) []int32 { return r[1:] })
		},
		"decommission": func(s *handoverScenario) {
			request := kctlmsg.DecommissionRequest{Broker: 4}
			_, err := kctlmsg.Decommission.Call(s.Ctx(), s.Client.SeedBrokers()[0], request)
			s.Must(err)
			s.AwaitPartitions(func(p kmsg.MetadataResponseTopicPartition) bool {
				return !slices.Contains(p.Replicas, 4)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.RunOnVirtualClock(t, func(t *testing.T) {
				s := startHandoverScenario(t, name == "automatic election")
				before := s.partitions()
				s.produceDuring(func() { change(s) })
				sameLeader := func(a, b kadm.PartitionDetail) bool { return a.Leader == b.Leader }
				if maps.EqualFunc(before, s.partitions(), sameLeader) {
					t.Error("no leader has changed")
				}
				if lost := s.lost(); lost > 0 {
					t.Errorf("%d of %d acknowledged records are lost", lost, len(s.acked))
				}
				if n := s.timeouts.Load(); n > 0 || s.slowest >= replication.HandoverWait {
					t.Errorf("%d handovers timed out, and the slowest write took %s", n, s.slowest)
				}
			})
		})
	}
}

// lagLastBroker delays the replication from brokers 2 and 3 to broker 4, which stays in the ISRs.
// It returns the number of partitions that are affected.
func (s *handoverScenario) lagLastBroker() (affected int) {
	for _, p := range s.partitions() {
		if lagsOnLastBroker(p) {
			affected++
		}
	}
	s.Brokers[3].DelayTo(2*replication.HandoverWait, s.Brokers[1:]...) // the controller still receives its heartbeats
	time.Sleep(50 * time.Millisecond)
	return affected
}

func lagsOnLastBroker(p kadm.PartitionDetail) bool {
	return (p.Leader == 2 || p.Leader == 3) && slices.Contains(p.Replicas, 4)
}

// preferLastBroker makes broker 4 the preferred leader of the partitions that it follows on brokers
// 2 and 3. With dropLeader, it also removes the replicas of their leaders.
func (s *handoverScenario) preferLastBroker(dropLeader bool) {
	s.reassign(func(r []int32) []int32 {
		if !lagsOnLastBroker(kadm.PartitionDetail{Leader: r[0], Replicas: r}) {
			return r
		}
		if dropLeader {
			r = r[1:]
		}
		i := slices.Index(r, 4)
		r[0], r[i] = r[i], r[0]
		return r
	})
}

func TestOptionalLeaderChangeIsPostponedForALaggingSuccessor(t *testing.T) {
	for _, name := range []string{"requested election", "automatic election", "reassignment"} {
		t.Run(name, func(t *testing.T) {
			testcluster.RunOnVirtualClock(t, func(t *testing.T) {
				// Otherwise the slow links would soon make broker 4 ineligible.
				s := startHandoverScenario(t, name == "automatic election", "karst.impaired.avoid.enable=false")
				before := s.partitions()
				s.produceDuring(func() {
					affected := s.lagLastBroker()
					s.preferLastBroker(name == "reassignment")
					if name == "requested election" {
						if n := s.electPreferred(); n != affected || n == 0 {
							t.Errorf("%d of %d elections failed with PREFERRED_LEADER_NOT_AVAILABLE", n, affected)
						}
					}
					s.watchLeaders(before, 11*time.Second)
					s.Brokers[3].DelayTo(0, s.Brokers...)
					if name == "requested election" {
						time.Sleep(5 * replication.HandoverWait) // for the delayed responses
						s.electPreferred()
					}
					s.AwaitPartitions(func(p kmsg.MetadataResponseTopicPartition) bool {
						return p.Leader == p.Replicas[0]
					})
				})
				if lost := s.lost(); lost > 0 {
					t.Errorf("%d of %d acknowledged records are lost", lost, len(s.acked))
				}
				if n := s.timeouts.Load(); n > 0 {
					t.Errorf("%d handovers timed out", n)
				}
			})
		})
	}
}

// watchLeaders checks that no leader changes for a while, and that no write waits for a hold to
// expire.
func (s *handoverScenario) watchLeaders(before kadm.PartitionDetails, period time.Duration) {
	time.Sleep(period)
	topics, err := s.Admin.ListTopics(s.Ctx(), handoverTopic)
	s.Must(err)
	for i, p := range topics[handoverTopic].Partitions {
		if p.Leader != before[i].Leader {
			s.T.Errorf("broker %d has replaced broker %d as the leader of partition %d", p.Leader, before[i].Leader, i)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.slowest >= replication.MaxWriteHold {
		s.T.Errorf("the slowest write took %s", s.slowest)
	}
}

// The limit and the warning apply once to all partitions.
func TestDrainDoesNotWaitLongForALaggingSuccessor(t *testing.T) {
	testcluster.RunOnVirtualClock(t, func(t *testing.T) {
		s := startHandoverScenario(t, false)
		s.preferLastBroker(false)
		s.produceDuring(func() {
			s.lagLastBroker()
			began := time.Now()
			_, err := kctlmsg.DrainBroker.Call(s.Ctx(), s.Client.SeedBrokers()[0], kctlmsg.DrainRequest{Broker: 2})
			s.Must(err)
			if took := time.Since(began); took < replication.HandoverWait || took > replication.HandoverWait*5/4 {
				t.Errorf("the drain took %s", took)
			}
			s.Brokers[3].DelayTo(0, s.Brokers...)
		})
		s.AwaitPartitions(func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader != 2 })
		if n := s.timeouts.Load(); n != 1 {
			t.Errorf("%d warnings, want 1", n)
		}
	})
}

func TestLeaderBalancingDoesNotPauseBetweenRounds(t *testing.T) {
	testcluster.RunOnVirtualClock(t, func(t *testing.T) {
		s := &handoverScenario{Cluster: testcluster.Start(t, 3, testcluster.WithTopic(handoverTopic, 600))} // two rounds
		s.reassign(rotated)
		moved := func() (n int) {
			for _, p := range s.partitions() {
				if p.Leader == p.Replicas[0] {
					n++
				}
			}
			return n
		}
		testkit.Eventually(t, "the first round has been applied", func() bool { return moved() > 0 })
		time.Sleep(time.Second)
		if n := moved(); n != 600 {
			t.Errorf("%d of 600 partitions have their preferred leader", n)
		}
	})
}
