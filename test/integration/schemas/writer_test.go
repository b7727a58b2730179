package schemas_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

const schemasTopic = "_schemas"

func byID(id int32) string { return fmt.Sprintf("/schemas/ids/%d/schema", id) }

// wantSchemas checks that every broker returns the given text for each id.
func (s *testCluster) wantSchemas(texts map[int32]string) {
	s.T.Helper()
	for place := range s.Brokers {
		for id, text := range texts {
			if got := s.at(place).ok("GET", byID(id), ""); got != text {
				s.T.Errorf("broker %d has %s for id %d, want %s", place+1, got, id, text)
			}
		}
	}
}

// awaitGone waits until a lookup by id alone fails. A stale cache may serve that lookup while the
// leader is slow.
func (s *testCluster) awaitGone(id int32) {
	s.T.Helper()
	s.Eventually(func() error {
		status, reply := s.call("GET", byID(id), "")
		return testkit.ErrorUnless(status != 200, "id %d still has %s", id, reply)
	})
	s.wantError("GET", byID(id), "", state.CodeNoSchema, "")
}

// ownSettings returns the settings that are set on a topic, once the queried broker knows the
// topic.
func (s *testCluster) ownSettings(topic string) map[string]string {
	s.T.Helper()
	own := map[string]string{}
	s.Eventually(func() error {
		described, err := s.Admin.DescribeTopicConfigs(s.Ctx(), topic)
		if err != nil {
			return err
		}
		for _, c := range described[0].Configs {
			if c.Source.String() == "DYNAMIC_TOPIC_CONFIG" {
				own[c.Key] = c.MaybeValue()
			}
		}
		return described[0].Err
	})
	return own
}

// leaderOf returns the index of the broker that leads the registry's topic.
func (s *testCluster) leaderOf() (place int) {
	s.T.Helper()
	s.Eventually(func() error {
		topics, err := s.Admin.ListTopics(s.Ctx(), schemasTopic)
		place = int(topics[schemasTopic].Partitions[0].Leader) - 1
		return errors.Join(err, testkit.ErrorUnless(place >= 0, "no leader"))
	})
	return place
}

func TestEveryBrokerShowsEveryAcknowledgedWrite(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.wantError("GET", byID(1), "", state.CodeNoSchema, "not found")
	s.wantError("POST", "/subjects/s/versions", registration("", "{"), state.CodeInvalidSchema, "")
	s.wantError("DELETE", "/subjects/s", "", state.CodeNoSubject, "")
	if reply := s.ok("GET", kctlmsg.RegistryTopicPath, ""); !strings.Contains(reply, `"exists":false`) {
		t.Fatalf("reads and refusals have created the topic: %s", reply)
	}

	var mu sync.Mutex
	texts := map[int32]string{}
	var writers sync.WaitGroup
	for w := range 6 { // they all find no topic
		writers.Go(func() {
			t.Run(fmt.Sprint(w), func(t *testing.T) {
				s := s.with(t)
				for i := range 5 {
					name := fmt.Sprintf("w%d_%d", w, i)
					id := s.at(w%3).register(name, "", avroRecord(name))
					if got := s.at((w+1)%3).ok("GET", "/subjects/"+name+"/versions", ""); got != "[1]" {
						t.Errorf("another broker lists %s", got)
					}
					mu.Lock()
					texts[id] = avroRecord(name)
					mu.Unlock()
				}
			})
		})
	}
	writers.Wait()
	if len(texts) != 30 {
		t.Fatalf("30 schemas have %d ids", len(texts))
	}
	s.wantSchemas(texts)
	own := s.ownSettings(schemasTopic)
	if own["karst.registry.owner"] != "true" || own["karst.durability"] != "fsync" {
		t.Errorf("the topic has %v", own)
	}
	described, err := s.Admin.DescribeTopicConfigs(s.Ctx(), schemasTopic)
	if err != nil || !slices.ContainsFunc(described[0].Configs, func(c kadm.Config) bool {
		return c.Key == "min.insync.replicas" && c.MaybeValue() == "2"
	}) {
		t.Errorf("min.insync.replicas is not 2: %v, %v", described, err)
	}

	// The largest schema is forwarded to the leader, and several pages come back.
	follower := s.at((s.leaderOf() + 1) % 3)
	for i, size := range []int{900 << 10, 130 << 10, 1} {
		large := `{"type":"string","doc":"` + strings.Repeat("x", size) + `"}`
		texts[follower.register(fmt.Sprint("large", i), "JSON", large)] = large
	}
	s.at(0).ok("DELETE", "/subjects/w0_0", "")
	s.at(1).ok("DELETE", "/subjects/w0_0?permanent=true", "")
	for id, text := range texts {
		if text == avroRecord("w0_0") {
			s.at(2).awaitGone(id)
			delete(texts, id)
		}
	}
	s.wantSchemas(texts)
}

func TestLeaderlessRegistryServesKnownIDsAndNeverReturnsNotFound(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	known := s.register("t-value", "", avroRecord("a"))
	s = s.at((s.leaderOf() + 1) % 3)
	s.ok("GET", byID(known), "")
	unseen := s.at((s.via+1)%3).register("other", "", avroRecord("b"))
	for place, b := range s.Brokers {
		if place != s.via {
			b.Stop()
		}
	}
	// The broker may lead by now, and then has both. It cannot know that there is no third.
	var calls sync.WaitGroup
	for _, uri := range []string{byID(unseen + 1), "/subjects/none/versions", "/subjects"} {
		calls.Go(func() {
			own := s.NewClient() // a connection serves one call at a time
			defer own.Close()
			var a kctlmsg.SchemaRegistryResponse
			s.Eventually(func() (err error) {
				a, err = kctlmsg.CallSchemaRegistry.Call(s.Ctx(), own.SeedBrokers()[s.via], kctlmsg.SchemaRegistryRequest{Method: "GET", URI: uri})
				return err
			})
			if !strings.Contains(string(a.Body), "50003") {
				t.Errorf("GET %s: %s", uri, a.Body)
			}
		})
	}
	if got := s.ok("GET", byID(known), ""); got != avroRecord("a") {
		t.Errorf("the known id has %s", got)
	}
	calls.Wait()
}

func TestClientsCannotCorruptTheRegistryTopic(t *testing.T) {
	t.Parallel()
	s := startCluster(t, 1, testcluster.WithSettings("karst.registry.topic=ids"))
	id := s.register("s", "", avroRecord("a"))
	want := func(what string, err, code error) {
		t.Helper()
		if !errors.Is(err, code) {
			t.Errorf("%s: %v, want %v", what, err, code)
		}
	}
	record := func() *kgo.Record { return &kgo.Record{Topic: "ids", Key: []byte("k")} }
	want("produce", s.Client.ProduceSync(s.Ctx(), record()).FirstErr(), kerr.PolicyViolation)
	txn := s.NewClient(kgo.TransactionalID("t"))
	s.Must(txn.BeginTransaction())
	want("produce in a transaction", txn.ProduceSync(s.Ctx(), record()).FirstErr(), kerr.PolicyViolation)
	s.Must(txn.EndTransaction(s.Ctx(), kgo.TryAbort))
	_, err := s.Admin.DeleteTopic(s.Ctx(), "ids")
	want("delete", err, kerr.PolicyViolation)
	grown, err := s.Admin.CreatePartitions(s.Ctx(), 1, "ids")
	want("add partitions", errors.Join(err, grown.Error()), kerr.PolicyViolation)
	trimmed, err := s.Admin.DeleteRecords(s.Ctx(), kadm.Offsets{"ids": {0: {Topic: "ids", At: -1}}})
	want("trim", errors.Join(err, trimmed.Error()), kerr.PolicyViolation)
	want("retention", s.TryAlterConfigs("ids", "cleanup.policy=compact,delete"), kerr.PolicyViolation)
	want("the default policy", s.TryAlterConfigs("ids", "cleanup.policy"), kerr.PolicyViolation)

	// Tools that replace all of a topic's settings do not know the setting that marks the
	// registry's topic.
	replaced, err := s.Admin.AlterTopicConfigsState(s.Ctx(),
		[]kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}, "ids")
	s.Must(errors.Join(err, replaced[0].Err))
	s.wantSchemas(map[int32]string{id: avroRecord("a"), s.register("other", "", avroRecord("b")): avroRecord("b")})

	s.CreateTopic("plain", 1, "cleanup.policy=compact")
	want("the mark by hand", s.TryAlterConfigs("plain", "karst.registry.owner=true"), kerr.InvalidConfig)
	_, err = s.Admin.CreateTopic(s.Ctx(), 1, 1, map[string]*string{"karst.registry.owner": new("true")}, "marked")
	want("a new topic with the mark", err, kerr.InvalidConfig)

	// A topic that the registry has released can be deleted, which also drops the brokers' copy of
	// its schemas.
	s.ok("DELETE", kctlmsg.RegistryTopicPath, "")
	_, err = s.Admin.DeleteTopic(s.Ctx(), "ids")
	s.Must(err)
	s.awaitGone(id)
}

// writeForeign writes a version as Confluent's registry does.
func (s *testCluster) writeForeign(subject string, id int32, text string) error {
	return s.Client.ProduceSync(s.Ctx(), &kgo.Record{
		Topic: schemasTopic, Key: fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":%q,"version":1,"magic":1}`, subject),
		Value: fmt.Appendf(nil, `{"subject":%q,"version":1,"id":%d,"schema":%q,"deleted":false}`, subject, id, text),
	}).FirstErr()
}

// joinAsRegistry makes a member of the group in which other registries elect their writer.
func (s *testCluster) joinAsRegistry() (leave func()) {
	c := s.NewClient(kgo.ConsumerGroup("schema-registry"), kgo.GroupProtocol("sr"), kgo.ConsumeTopics(schemasTopic),
		kgo.DisableAutoCommit())
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.RequestTimeout)
	defer cancel()
	s.Must(c.PollFetches(ctx).Err())
	return c.Close
}

func TestTopicOfAnotherRegistryIsReadOnlyUntilAdopted(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.wantError("POST", kctlmsg.RegistryTopicPath, "", state.CodeNoRoute, "Topic _schemas does not exist")
	s.CreateTopic(schemasTopic, 1, "cleanup.policy=delete")
	s.Must(s.writeForeign("a-value", 7, avroRecord("a")))
	s.Must(s.Client.ProduceSync(s.Ctx(), &kgo.Record{Topic: schemasTopic, Key: []byte("junk")}).FirstErr())
	texts := map[int32]string{7: avroRecord("a")}
	s.wantSchemas(texts)
	id := s.register("a-value", "", avroRecord("a"))
	if skipped := s.Metric(s.via, "karst_registry_skipped_records", ""); id != 7 || skipped != 1 {
		t.Errorf("a known schema has id %d, and %v records are skipped", id, skipped)
	}
	writeIsRejected := func() {
		t.Helper()
		for place := range s.Brokers {
			body := registration("", avroRecord("new"))
			s.at(place).wantError("POST", "/subjects/new/versions", body, state.CodeNotPermitted, "kctl schema adopt")
		}
	}
	writeIsRejected()

	s.wantError("POST", kctlmsg.RegistryTopicPath, "", state.CodeNotPermitted, "cleanup.policy=compact")
	s.AlterConfigs(schemasTopic, "cleanup.policy=compact")
	leave := s.joinAsRegistry()
	for place := range s.Brokers {
		s.at(place).wantError("POST", kctlmsg.RegistryTopicPath, "", state.CodeNotPermitted, "group schema-registry")
	}
	leave()
	s.wantError("POST", kctlmsg.RegistryTopicPath+"?dry_run=true", "", state.CodeBadRequest, "dryRun")
	s.Eventually(func() error { // the member has left
		_, reply := s.call("POST", kctlmsg.RegistryTopicPath+"?dryRun=true", "")
		return testkit.ErrorUnless(strings.Contains(reply, `"owned":true,"changed":true`), "the dry run says %s", reply)
	})
	texts[8] = avroRecord("b")
	s.Must(s.writeForeign("b-value", 8, texts[8]))

	s.ok("POST", kctlmsg.RegistryTopicPath, "")
	if err := s.writeForeign("late", 9, avroRecord("late")); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("a write after the adoption: %v", err)
	}
	if id := s.at(1).register("c-value", "", avroRecord("c")); id != 9 {
		t.Errorf("the next id is %d", id)
	}
	texts[9], texts[10] = avroRecord("c"), avroRecord("d")
	s.at(2).ok("DELETE", kctlmsg.RegistryTopicPath, "")
	writeIsRejected()
	s.ReconnectClients()
	s.Must(s.writeForeign("d-value", 10, texts[10]))
	s.wantSchemas(texts)
}

// allResponses returns all responses of a broker about the subjects s0 to s5.
func (s *testCluster) allResponses(ids int32) (all []string) {
	uris := []string{"/schemas?deleted=true", "/subjects", "/subjects?deletedOnly=true", "/config"}
	for i := range 6 {
		uris = append(uris, fmt.Sprint("/config/s", i), fmt.Sprintf("/subjects/s%d/versions", i))
	}
	for id := range ids {
		uris = append(uris, byID(id+1))
	}
	for _, uri := range uris {
		_, reply := s.call("GET", uri, "")
		all = append(all, uri+": "+reply)
	}
	return all
}

// tombstones counts the tombstones that remain in the registry's topic.
func (s *testCluster) tombstones(last string) (n int) {
	c := s.NewClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{schemasTopic: {0: kgo.NewOffset().AtStart()}}))
	defer c.Close()
	for ctx := s.Ctx(); ; s.Must(ctx.Err()) {
		for _, r := range c.PollFetches(ctx).Records() {
			if strings.Contains(string(r.Key), last) {
				return n
			} else if r.Value == nil {
				n++
			}
		}
	}
}

// One broker follows the whole history, one misses its second half, and one reads only the
// compacted log.
//
// A broker that has missed a tombstone of `_schemas` reads the topic again from the start.
func TestCompactionChangesNoResponse(t *testing.T) {
	testkit.SlowParallel(t)
	compactHistory(startCluster(t, 3, testcluster.WithSettings("log.cleaner.backoff.ms=20")), 1, func() {})
}

func TestCompactionAndRestartChangeNoResponse(t *testing.T) {
	t.Parallel()
	s := startCluster(t, 1, testcluster.WithSettings("log.cleaner.backoff.ms=20"), testcluster.OnDisk(t.TempDir()))
	compactHistory(s, 2, s.Brokers[0].Restart)
}

func compactHistory(s *testCluster, seed uint64, afterwards func()) {
	s.ok("PUT", "/config", `{"compatibility":"NONE"}`)
	s = s.at(s.leaderOf())
	sleeper := s.at((s.via + 1) % len(s.Brokers))
	r, highest := rand.New(rand.NewPCG(seed, 0)), int32(0)
	for step := range 120 {
		subject := fmt.Sprint("/subjects/s", r.IntN(6))
		version := fmt.Sprint(subject, "/versions/", 1+r.IntN(3))
		switch r.IntN(8) {
		case 0:
			s.call("DELETE", version, "")
		case 1:
			s.call("DELETE", version+"?permanent=true", "")
		case 2:
			s.call("DELETE", subject, "")
			s.call("DELETE", fmt.Sprint(subject, "?permanent=", r.IntN(2) == 0), "")
		case 3:
			s.ok("PUT", "/config/"+subject[10:], fmt.Sprintf(`{"normalize":%v}`, r.IntN(2) == 0))
		default:
			highest = max(highest, s.register(subject[10:], "", avroRecord(fmt.Sprint("r", r.IntN(15)))))
		}
		if step == 60 {
			s.register("doomed", "", avroRecord("seen"))
			sleeper.allResponses(0)
		}
	}
	s.ok("PUT", "/config/s0", `{"compatibility":"FULL"}`)
	s.ok("DELETE", "/config/s0", "")
	highest = s.register("doomed", "", avroRecord("highest"))
	s.ok("DELETE", "/subjects/doomed", "")
	s.ok("DELETE", "/subjects/doomed?permanent=true", "")

	s.AlterConfigs(schemasTopic, "segment.ms=1", "delete.retention.ms=0", "min.cleanable.dirty.ratio=0")
	round := 0
	s.Eventually(func() error {
		round++
		last := fmt.Sprint("roll", round) // a write ends the segment
		s.ok("PUT", "/config/"+last, `{"normalize":true}`)
		n := s.tombstones(last)
		return testkit.ErrorUnless(n == 0, "%d tombstones are left", n)
	})
	want := s.allResponses(highest)
	afterwards()
	for place := range s.Brokers {
		s.at(place).awaitRegistry()
		if got := s.at(place).allResponses(highest); !slices.Equal(got, want) {
			s.T.Fatalf("broker %d says\n%s\nwant\n%s", place+1, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}
	if id := sleeper.register("next", "", avroRecord("next")); id != highest+1 {
		s.T.Errorf("after id %d comes %d", highest, id)
	}
}

func TestFullRegistryRejectsNewSchemasUntilSomeAreDeleted(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, testcluster.WithSettings("karst.memory.limit=128MiB"))
	large := func(size int) string { return `{"type":"string","doc":"` + strings.Repeat("x", size) + `"}` }
	s.CreateTopic(schemasTopic, 1, "cleanup.policy=compact")
	for i := range 6 { // nearly all that fits; to register them would take several times as long
		s.Must(s.writeForeign(fmt.Sprint("old", i), int32(i+1), large(915_000+i)))
	}
	s.adopt()
	s.register("s0", "JSON", large(150_000))
	s.wantError("POST", "/subjects/more/versions", registration("JSON", "{}"), state.CodeTooLarge, "karst.memory.limit")
	s.register("s0", "JSON", large(150_000))
	s.ok("DELETE", "/subjects/s0", "")
	s.ok("DELETE", "/subjects/s0?permanent=true", "")
	s.register("more", "JSON", "{}")
	s.Eventually(func() error {
		return testkit.ErrorUnless(s.Metric(s.via, "karst_memory_used_bytes", "") < 1<<20, "memory stays claimed")
	})
}
