package control_test

import (
	"maps"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func (r *fixture) createWith(dryRun bool, settings map[string]string) (kctlmsg.MirrorPlan, error) {
	all := map[string]string{"bootstrap.servers": r.source.Address()}
	maps.Copy(all, settings)
	q := kctlmsg.CreateMirrorRequest{Name: mirrortest.MirrorName, Settings: all, DryRun: dryRun}
	return r.service.Create(r.t.Context(), q)
}

func (r *fixture) preview(settings map[string]string) kctlmsg.MirrorPlan {
	r.t.Helper()
	plan, err := r.createWith(true, settings)
	if err != nil {
		r.t.Fatal(err)
	}
	return plan
}

func (r *fixture) wantNotes(notes []kctlmsg.MirrorNote, texts ...string) {
	r.t.Helper()
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); mentions(notes, text) == absent {
			r.t.Errorf("%q should be absent: %t; the notes are %+v", text, absent, notes)
		}
	}
}

func (r *fixture) addLocalTopic(name string) {
	replicas := [][]metadata.BrokerID{{mirrortest.BrokerID}}
	r.Propose(metadata.CreateTopic{ID: uuid.UUID{0x77}, Name: name, Partitions: replicas})
}

func (r *fixture) alterSetting(name, value string) (kctlmsg.ChangeMirrorResponse, error) {
	return r.try(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionAlter, Settings: map[string]string{name: value}})
}

func TestRequestsWithEmptyFilterAreRejected(t *testing.T) {
	r := newFixture(t)
	wantEmpty := func(_ any, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), "is empty") {
			t.Errorf("got the error %v", err)
		}
	}
	wantEmpty(r.createWith(false, map[string]string{"topics.include": ""}))
	r.wantNothingCreated()
	if _, err := r.createWith(false, map[string]string{"topics.include": "t", "groups.exclude": "g"}); err != nil {
		t.Fatal(err)
	}
	wantEmpty(r.alterSetting("topics.include", ""))
	wantEmpty(r.alterSetting("groups.exclude", ""))
	wantEmpty(r.try(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionFailover, Topics: []string{}}))
}

func TestExclusionsThatMatchNothingAreReported(t *testing.T) {
	r := newFixture(t)
	r.source.WithState(func(st *mirrortest.State) {
		st.AddTopic("pii-customers", 1)
		st.Topics["t"].Settings["retention.ms"] = "-1"
		st.Groups["g"] = &mirrortest.Group{}
	})
	r.wantNotes(r.preview(map[string]string{
		"topics.exclude": "pii-*,pii-.*,__.*", "groups.exclude": "g,h", "acls.exclude": "a",
		"topic.properties.exclude": "retention,retention.*",
	}).Skipped, `"pii-*" in topics.exclude`, `"h" in groups.exclude`, `"a" in acls.exclude`, `"retention" in`,
		`!"pii-.*"`, `!"__.*"`, `!"g"`, `!"retention.*"`)
	resp, err := r.mirror().alterSetting("topics.exclude", "pii-*")
	r.wantNotes(resp.Notes, `"pii-*" in topics.exclude`)
	if err != nil {
		t.Error(err)
	}
}

func TestPreviewReportsSizeOfTieredTopicAsUnknown(t *testing.T) {
	r := newFixture(t)
	r.source.WithState(func(st *mirrortest.State) { st.Topics["t"].Settings["remote.storage.enable"] = "true" })
	plan := r.preview(nil)
	r.wantNotes(plan.Skipped, "its local segments alone use")
	if plan.Topics[0].Bytes != -1 {
		t.Errorf("a tiered topic has %d bytes", plan.Topics[0].Bytes)
	}
}

func TestPreviewRequestsSizesOnlyIfSourceSupportsDescribeLogDirs(t *testing.T) {
	r := newFixture(t)
	r.source.WithState(func(st *mirrortest.State) { delete(st.Versions, kmsg.DescribeLogDirs) })
	plan := r.preview(nil)
	if sent := mirrortest.ServedRequests[*kmsg.DescribeLogDirsRequest](r.source); len(sent) > 0 || plan.Topics[0].Bytes != -1 {
		t.Errorf("%d requests, and the plan %+v", len(sent), plan)
	}
}

func TestPreviewComparesBrokerSettings(t *testing.T) {
	r := newFixtureWith(t, map[string]string{"offsets.retention.minutes": "10080"})
	for code, want := range map[int16]string{
		0:                                    "offsets.retention.minutes=10080 in this cluster (43200",
		kerr.ClusterAuthorizationFailed.Code: "were not compared with this cluster's: the mirror's user needs DescribeConfigs",
	} {
		mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeConfigsResponse) {
			if res := &resp.Resources[0]; res.ResourceType == kmsg.ConfigResourceTypeBroker {
				res.ErrorCode = code
				res.Configs = []kmsg.DescribeConfigsResponseResourceConfig{
					{Name: "offsets.retention.minutes", Value: new("43200")},
				}
			}
		})
		r.wantNotes(r.preview(nil).Skipped, want)
	}
}

func TestOnlyNewMirrorExcludesVendorBrokerTopics(t *testing.T) {
	r := newFixture(t)
	r.source.WithState(func(st *mirrortest.State) { st.AddTopic("_confluent-metrics", 1) })
	r.wantNotes(r.preview(nil).Skipped, "source's brokers: _confluent-metrics;", "!_redpanda")
	if plan := r.preview(map[string]string{mirror.TopicsExclude: "__.*"}); len(plan.Topics) != 2 {
		t.Errorf("after the advice, the plan has %+v", plan.Topics)
	}
	m := r.mirror().TopicSelection()
	now, _ := mirror.ParseSettings(m.Mirror.Settings)
	earlier, _ := mirror.ParseSettings(nil)
	if len(m.Topics) != 1 || now.SelectsTopic("_redpanda.audit_log") || !earlier.SelectsTopic("_confluent-metrics") ||
		mirror.CopiesOnlyExclusiveACLs(m.Mirror.Settings) {
		t.Errorf("the mirror has %v, with %v", mirror.TopicNames(m.Topics), m.Mirror.Settings)
	}
}

func TestPreviewReportsMissingFreezePermission(t *testing.T) {
	r := newFixture(t)
	r.wantNotes(r.preview(nil).MissingPermissions, "!AlterConfigs")
	r.deny(kmsg.ACLOperationAlterConfigs)
	r.wantNotes(r.preview(nil).MissingPermissions, "needs AlterConfigs on topic t in the source cluster")
}

func TestExplicitlyIncludedTopicHiddenBySourceIsRejected(t *testing.T) {
	r := newFixture(t)
	r.source.WithState(func(st *mirrortest.State) {
		st.AddTopic("a.b", 1).Denied = []kmsg.ACLOperation{kmsg.ACLOperationDescribe}
		st.AddTopic("shop.karst-mirror-probe", 1).Denied = []kmsg.ACLOperation{kmsg.ACLOperationDescribe}
	})
	plan, err := r.createWith(false, map[string]string{"topics.include": `t,a\.b,absent,shop\..*,t.*`})
	r.wantRejection(err, "topic a.b cannot be copied: the mirror's user needs Describe")
	r.wantNotes(plan.MissingPermissions, "topic a.b", "!absent")
	r.wantNotes(plan.Skipped, `"shop\\..*" may match more source topics`, `!"t.*" may`)
}

func TestTopicsHiddenByACLAreReported(t *testing.T) {
	r := newFixture(t)
	hide := func(name string, pattern kmsg.ACLResourcePatternType, topic string) {
		r.source.WithState(func(st *mirrortest.State) {
			st.AddTopic(topic, 1).Denied = []kmsg.ACLOperation{kmsg.ACLOperationDescribe}
			st.ACLs = append(st.ACLs, kmsg.DescribeACLsResponseResource{
				ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: name, ResourcePatternType: pattern,
				ACLs: []kmsg.DescribeACLsResponseResourceACL{{
					Principal: "User:m", Host: "*", Operation: kmsg.ACLOperationAll, PermissionType: kmsg.ACLPermissionTypeDeny,
				}},
			})
		})
	}
	hide("pay", kmsg.ACLResourcePatternTypeLiteral, "pay")
	hide("hr-", kmsg.ACLResourcePatternTypePrefixed, "hr-karst-mirror-probe")
	hide("of-another-user", kmsg.ACLResourcePatternTypeLiteral, "unrelated")
	r.wantNotes(r.preview(nil).Skipped, "a topic named pay,", "begin with hr-,", "!a topic named of-another-user")
	listed := func(settings map[string]string) (notes []kctlmsg.MirrorNote) {
		for _, m := range r.preview(settings).Missing {
			notes = append(notes, m.ToMirrorNote(""))
		}
		return notes
	}
	r.wantNotes(listed(nil), "a topic named pay,", "begin with hr-,")
	r.wantNotes(listed(map[string]string{"topics.include": "t,hr-eu-.*"}), "!does not have the Describe")
	r.wantNotes(r.preview(map[string]string{"topics.include": ".*-eu"}).Skipped, "!a topic named pay,", "begin with hr-,")
	for name, value := range map[string]string{"topics.exclude": "pay,hr-.*", "topics.include": "t.*"} {
		r.wantNotes(r.preview(map[string]string{name: value}).Skipped, "!does not have the Describe")
	}
	if t.Failed() {
		return
	}
	r.mirror()
	hide("later", kmsg.ACLResourcePatternTypeLiteral, "later")
	testkit.Eventually(t, "the warning in the status", func() bool {
		return mentions(r.status().SkippedNotesOfKind(kctlmsg.MirrorNoteWarning), "a topic named later,")
	})
}

func TestPreviewWarnsThatUnreadableACLsMayHideTopics(t *testing.T) {
	r := newFixture(t)
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeACLsResponse) {
		resp.ErrorCode = kerr.ClusterAuthorizationFailed.Code
	})
	r.wantNotes(r.preview(nil).Skipped, "cannot determine whether an ACL hides")
	r.wantNotes(r.preview(map[string]string{"topics.include": "t"}).Skipped, "!cannot determine whether an ACL hides")
}

func TestSelectedTopicThatCannotBeMirroredFailsMirror(t *testing.T) {
	r := newFixture(t).mirror()
	r.addLocalTopic("u")
	r.source.WithState(func(st *mirrortest.State) { st.AddTopic("u", 1) })
	r.awaitState(kctlmsg.MirrorStateFailed)
	if s := r.status(); s.LagRecords != -1 || len(s.UnmirroredTopicNotes()) != 1 || s.UnmirroredTopicNotes()[0].Topic != "u" {
		t.Errorf("got the status %+v", s)
	}
	_, err := r.try(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover})
	r.wantRejection(err, "topic u cannot be copied")
	r.wantNotes(r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionFailover, DryRun: true}).Notes, "topic u")
	r.Propose(metadata.DeleteTopic{ID: uuid.UUID{0x77}})
	r.awaitState(kctlmsg.MirrorStateMirroring)
}

func TestTopicNotResumedAfterFailoverDrillFailsMirror(t *testing.T) {
	r := newFixtureWith(t, map[string]string{"mirror.metadata.refresh.interval.ms": "3600000"}).mirror()
	testkit.Eventually(t, "the only poll", func() bool { return r.status().PolledMs >= 0 })
	r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionFailover, Topics: []string{"t"}})
	local, _ := r.Quorum.Image().Topic("t")
	r.Propose(metadata.DeleteTopic{ID: local.ID})
	if s := r.status(); s.State != kctlmsg.MirrorStateFailed || s.LagRecords != -1 {
		t.Fatalf("the mirror is %s with a lag of %d", s.State, s.LagRecords)
	}
	r.wantNotes(r.status().UnmirroredTopicNotes(), "`kctl mirror resume m`")
	r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionResume})
	r.awaitState(kctlmsg.MirrorStateMirroring)
}

func TestTopicDeletedInBothClustersIsNotReportedMissing(t *testing.T) {
	r := newFixture(t).mirror()
	r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionFailover, Topics: []string{"t"}})
	local, _ := r.Quorum.Image().Topic("t")
	r.Propose(metadata.DeleteTopic{ID: local.ID})
	r.awaitState(kctlmsg.MirrorStateFailed)
	r.source.WithState(func(st *mirrortest.State) { delete(st.Topics, "t") })
	r.awaitState(kctlmsg.MirrorStateMirroring)
}

func TestExcludedSchemasTopicIsReported(t *testing.T) {
	r := newFixture(t)
	without := map[string]string{"topics.exclude": "_schemas"}
	r.wantNotes(r.preview(without).Skipped, "!source's schemas")
	r.source.WithState(func(st *mirrortest.State) { st.AddTopic("_schemas", 1) })
	r.wantNotes(r.preview(nil).Skipped, "!source's schemas")
	r.wantNotes(r.preview(without).Skipped, "only the source's registry can decode")

	r.addLocalTopic("_schemas")
	_, err := r.create(false)
	r.wantRejection(err, "`kctl schema release`")
	r.wantRejection(err, "unrelated local schemas")
	plan, err := r.createWith(false, without)
	r.wantNotes(plan.Skipped, "with the wrong schema")
	if err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the note in the status", func() bool {
		return len(r.status().SkippedNotesOfKind(kctlmsg.MirrorNoteSchemasDiffer)) == 1
	})
}

// A controller of 0.8.0 records origins only if the feature is in use.
func TestMirrorOfApacheKafkaRecordsOrigins(t *testing.T) {
	r := newFixture(t)
	if _, err := r.create(false); err != nil || !r.Quorum.Image().Security().FeatureInUse(metadata.FeatureMirrorOrigins) {
		t.Errorf("the feature is not recorded: %v", err)
	}
}

func TestExistingMirrorKeepsItsTokenURL(t *testing.T) {
	r := newFixture(t)
	const setting = "sasl.oauthbearer.token.endpoint.url" // without SASL, nothing is fetched from it
	r.AddMirror(r.source, map[string]string{setting: "https://idp.invalid/old"})
	if _, err := r.alterSetting("groups.include", "g"); err != nil {
		t.Fatal(err)
	}
	r.wantNotes(r.status().SkippedNotesOfKind(kctlmsg.MirrorNoteTokenURLNotAllowed), "allowed.urls")
	_, err := r.alterSetting(setting, "https://idp.invalid/new")
	if err == nil || !strings.Contains(err.Error(), "allowed") {
		t.Errorf("another URL: %v", err)
	}
}
