package metasync_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/mirror/metasync"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type fixture struct {
	*mirrortest.Destination
	t      *testing.T
	source *mirrortest.Source
	client *kgo.Client
	syncer *metasync.Syncer
}

// newFixture mirrors the topic t, whose one partition has five records. filters may be nil.
func newFixture(t *testing.T, filters map[string]string) fixture {
	t.Parallel()
	r := fixture{t: t, source: mirrortest.NewSource(t)}
	r.source.WithState(func(st *mirrortest.State) { st.AddTopic("t", 1).Partitions[0].Write("a", "b", "c", "d", "e") })
	r.Destination = mirrortest.NewDestination(t, nil)
	r.AddMirror(r.source, filters)
	r.AwaitCopied("t", 0, 5)
	var err error
	r.client, err = kgo.NewClient(kgo.SeedBrokers(r.source.Address()), kgo.RequestRetries(0))
	r.must(err)
	t.Cleanup(r.client.Close)
	r.syncer = r.MetaSync.NewSyncer(mirrortest.MirrorName)
	return r
}

func (r fixture) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r fixture) setGroup(id string, g mirrortest.Group) {
	r.source.WithState(func(st *mirrortest.State) { st.Groups[id] = &g })
}

func at(offset int64) map[string]int64 { return map[string]int64{"t": offset} }

// wantOffset copies the groups once, and checks a group's offset here. -1 stands for none.
func (r fixture) wantOffset(id string, want int64) {
	r.t.Helper()
	r.must(r.syncer.SyncGroups(r.t.Context(), r.client))
	if got := r.CommittedOffset(id, "t"); got != want {
		r.t.Fatalf("group %s is at %d here, want %d; %+v", id, got, want, r.syncer.Report())
	}
}

// wantNotes checks that each note has the text at the same index.
func (r fixture) wantNotes(notes []kctlmsg.MirrorNote, texts ...string) {
	r.t.Helper()
	has := func(n kctlmsg.MirrorNote, text string) bool { return strings.Contains(n.Text, text) }
	if !slices.EqualFunc(notes, texts, has) {
		r.t.Fatalf("got the notes %+v, want %q", notes, texts)
	}
}

// wantFinish checks what a cutover of t has to wait for.
func (r fixture) wantFinish(texts ...string) {
	r.t.Helper()
	waiting, err := r.syncer.FinalSync(r.t.Context(), r.client, []string{"t"})
	r.must(err)
	r.wantNotes(waiting, texts...)
}

// join gives a group a member here.
func (r fixture) join(id string) {
	r.t.Helper()
	joined := make(chan error, 1)
	r.Groups.Call(id, &group.JoinRequest{
		ProtocolType: "consumer", Protocols: []group.Protocol{{Name: "range"}}, SessionTimeout: 5 * time.Minute, MemberIDSuffix: "m",
	}, func(_ group.Response, err error) { joined <- err })
	r.must(<-joined)
}

func TestOffsetsFollowSourceForwardsAndBackwards(t *testing.T) {
	r := newFixture(t, map[string]string{mirror.GroupsExclude: "private"})
	r.setGroup("private", mirrortest.Group{Offsets: at(1)})
	for _, offset := range []int64{2, 4, 1} {
		r.setGroup("g", mirrortest.Group{Offsets: at(offset)})
		r.wantOffset("g", offset)
	}
	r.wantOffset("private", -1)
	if report := r.syncer.Report(); report.Groups != 1 || len(report.Skipped)+len(report.MissingPermissions) > 0 {
		t.Errorf("got the report %+v", report)
	}
}

func TestOffsetIsCappedUntilItsRecordsHaveArrived(t *testing.T) {
	r := newFixture(t, nil)
	r.setGroup("g", mirrortest.Group{Offsets: at(6)})
	r.wantOffset("g", 5)
	r.source.Write("t", 0, "f", "g")
	r.AwaitCopied("t", 0, 7)
	r.wantOffset("g", 6)
}

func TestGroupWithLocalMembersIsNotModified(t *testing.T) {
	r := newFixture(t, nil)
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.wantOffset("g", 2)
	r.join("g")
	r.setGroup("g", mirrortest.Group{Offsets: at(4)})
	r.wantOffset("g", 2)
	r.wantNotes(r.syncer.Report().Skipped, "has active members in this cluster")

	cutover, err := r.TopicSelection().StartCutover(time.Now().Add(time.Hour), false, metadata.CutoverDeleteAll)
	r.must(err)
	r.Propose(cutover.Change)
	r.wantFinish("would not resume from its position on the source")
}

func TestNoOffsetIsCopiedIntoAFailedPartition(t *testing.T) {
	r := newFixture(t, nil)
	r.source.WithPartition("t", 0, func(p *mirrortest.Partition) { p.Truncate(3) })
	r.AwaitFailed("t", 0)
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.wantOffset("g", -1)
}

func TestNothingIsCopiedAfterAFailover(t *testing.T) {
	r := newFixture(t, nil)
	r.Propose(r.TopicSelection().Failover(time.Now(), nil).Change)
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.allow("bob")
	r.wantOffset("g", -1)
	r.must(r.syncAccess())
	r.wantAllowed("bob", false)
}

func TestUnreadableGroupBlocksCutoverButNotOtherGroups(t *testing.T) {
	r := newFixture(t, nil)
	r.setGroup("denied", mirrortest.Group{Err: kerr.GroupAuthorizationFailed})
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.wantOffset("g", 2)
	r.wantNotes(r.syncer.Report().MissingPermissions,
		`"denied" is not copied, because the mirror's user is not authorized to describe it; grant`)
	r.wantFinish(`"denied" is not copied, because the mirror's user is not authorized to describe it; grant`)
	if r.syncer.NeedsRetry() {
		t.Error("a missing permission counts as a passing reason")
	}
}

func TestSyncNeedsRetryWhileGroupIsUnreadable(t *testing.T) {
	r := newFixture(t, nil)
	r.setGroup("broken", mirrortest.Group{Err: kerr.UnknownServerError})
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.wantOffset("g", 2)
	if !r.syncer.NeedsRetry() {
		t.Error("the round counts as complete")
	}
}

func TestCutoverWaitsIfUserCannotDescribeAnyGroup(t *testing.T) {
	for name, settings := range map[string]map[string]string{"all": nil, "prefix": {mirror.GroupsInclude: "shop-.*"}} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, settings)
			mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeGroupsResponse) {
				resp.Groups[0].ErrorCode = kerr.GroupAuthorizationFailed.Code
			})
			r.wantFinish("not authorized to describe are not copied")
		})
	}
}

func TestCutoverWaitsIfUserCanDescribeOnlySomeGroups(t *testing.T) {
	for name, c := range map[string]struct {
		include   string
		onCluster int16
		waits     []string
	}{
		"some":           {".*", kerr.ClusterAuthorizationFailed.Code, []string{"--groups"}},
		"named":          {"g", kerr.ClusterAuthorizationFailed.Code, nil},
		"all are listed": {".*", 0, nil},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, map[string]string{mirror.GroupsInclude: c.include})
			r.setGroup("g", mirrortest.Group{Offsets: at(2)})
			mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeGroupsResponse) {
				resp.Groups[0].ErrorCode = kerr.GroupAuthorizationFailed.Code
			})
			mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeACLsResponse) { resp.ErrorCode = c.onCluster })
			r.wantOffset("g", 2)
			r.wantFinish(c.waits...)
		})
	}
}

func TestKnownGroupIsCopiedWhileNoBrokerListsIt(t *testing.T) {
	r := newFixture(t, nil)
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.wantOffset("g", 2)
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.ListGroupsResponse) { resp.Groups = nil })
	r.setGroup("g", mirrortest.Group{Offsets: at(3)})
	r.wantOffset("g", 3)
}

func TestFinalSyncWaitsForMembersAndThenForCommitsToStop(t *testing.T) {
	r := newFixture(t, nil)
	r.setGroup("elsewhere", mirrortest.Group{Subscription: []string{"other"}})
	r.setGroup("g", mirrortest.Group{Subscription: []string{"t"}})
	r.wantFinish(`"g" consumes t and still has active members on the source (1)`)
	r.setGroup("g", mirrortest.Group{Offsets: at(5)})
	r.wantFinish(`"g" has just committed`)
	r.wantFinish()
	if got := r.CommittedOffset("g", "t"); got != 5 {
		t.Errorf("the group is at %d, want 5", got)
	}
	if fetches := mirrortest.ServedRequests[*kmsg.OffsetFetchRequest](r.source); !fetches[len(fetches)-1].RequireStable {
		t.Error("the last copy accepts offsets that an open transaction is about to replace")
	}
}

func TestFinalSyncFailsWhileGroupsMayBeMissing(t *testing.T) {
	r := newFixture(t, nil)
	undo := mirrortest.InterceptResponses(r.source, func(broker int32, resp *kmsg.ListGroupsResponse) {
		if broker == 1 {
			resp.ErrorCode = kerr.CoordinatorLoadInProgress.Code
		}
	})
	if _, err := r.syncer.FinalSync(t.Context(), r.client, []string{"t"}); !errors.Is(err, kerr.CoordinatorLoadInProgress) {
		t.Errorf("with a coordinator that is loading, got %v", err)
	}
	undo()
	r.source.WithState(func(st *mirrortest.State) { st.AddTopic(metadata.OffsetsTopic, 2).Partitions[1].Leader = -1 })
	_, err := r.syncer.FinalSync(t.Context(), r.client, []string{"t"})
	if err == nil || !strings.Contains(err.Error(), "__consumer_offsets-1 has no leader") {
		t.Errorf("without a coordinator, got %v", err)
	}
}

// allow replaces the source's ACLs by one for each user, which lets the user read t.
func (r fixture) allow(users ...string) {
	resource := kmsg.DescribeACLsResponseResource{
		ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: "t",
		ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
	}
	for _, user := range users {
		resource.ACLs = append(resource.ACLs, kmsg.DescribeACLsResponseResourceACL{
			Principal: "User:" + user, Host: "*", Operation: kmsg.ACLOperationRead,
			PermissionType: kmsg.ACLPermissionTypeAllow,
		})
	}
	r.source.WithState(func(st *mirrortest.State) { st.ACLs = []kmsg.DescribeACLsResponseResource{resource} })
}

func (r fixture) syncAccess() error { return r.syncer.SyncAccess(r.t.Context(), r.client) }

func (r fixture) wantAllowed(user string, want bool) {
	r.t.Helper()
	if got := r.Quorum.Image().Security().ACLs.Has(acl.Binding{
		Type: acl.Topic, Name: "t", Pattern: acl.Literal, Principal: "User:" + user, Host: "*",
		Operation: acl.Read, Permission: acl.Allow,
	}); got != want {
		r.t.Fatalf("the ACL of %s exists here: %v, want %v", user, got, want)
	}
}

func TestACLsAndQuotasAreCopiedAndRevoked(t *testing.T) {
	r := newFixture(t, nil)
	r.allow("alice", "bob")
	r.source.WithState(func(st *mirrortest.State) {
		st.Users = []string{"carol"}
		st.Quotas = []kmsg.DescribeClientQuotasResponseEntry{{
			Entity: []kmsg.DescribeClientQuotasResponseEntryEntity{{Type: "user", Name: new("bob")}},
			Values: []kmsg.DescribeClientQuotasResponseEntryValue{{Key: "producer_byte_rate", Value: 1000}},
		}}
	})
	quotas := func() []metadata.Quota { return slices.Collect(r.Quorum.Image().Security().Quotas.All()) }
	r.must(r.syncAccess())
	r.syncer.ListUsers(t.Context(), r.client)
	r.wantAllowed("bob", true)
	if got := quotas(); len(got) != 1 || got[0].Value != 1000 {
		t.Errorf("got the quotas %+v", got)
	}
	if got := r.syncer.Report(); got.ACLs != 2 || !slices.Equal(got.UsersToCreate, []string{"alice", "bob", "carol"}) {
		t.Errorf("got the report %+v", got)
	}

	r.allow("alice")
	r.source.WithState(func(st *mirrortest.State) { st.Quotas = nil })
	r.must(r.syncAccess())
	r.wantAllowed("alice", true)
	r.wantAllowed("bob", false)
	if got := quotas(); len(got) > 0 {
		t.Errorf("the quotas %+v are left", got)
	}
}

func TestACLsStayWhileTheSourceDoesNotListThem(t *testing.T) {
	r := newFixture(t, nil)
	r.allow("bob")
	r.must(r.syncAccess())

	undo := mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeACLsResponse) {
		resp.ErrorCode, resp.Resources = kerr.ClusterAuthorizationFailed.Code, nil
	})
	r.must(r.syncAccess())
	r.wantAllowed("bob", true)
	r.wantNotes(r.syncer.Report().MissingPermissions, "they cannot be read from the source; grant Describe")
	undo()

	r.source.SetDown(true)
	if r.syncAccess() == nil {
		t.Error("no error without the source")
	}
	r.wantAllowed("bob", true)
	r.wantNotes(r.syncer.Report().Skipped, "may be out of date")

	r.source.SetDown(false)
	testkit.Eventually(t, "a round to succeed", func() bool { return r.syncAccess() == nil })
	r.wantNotes(r.syncer.Report().Skipped)
}

func TestExcludedACLsAreNotRequested(t *testing.T) {
	r := newFixture(t, map[string]string{mirror.ACLsExclude: ".*"})
	r.must(r.syncAccess())
	if n := len(mirrortest.ServedRequests[*kmsg.DescribeACLsRequest](r.source)); n > 0 {
		t.Errorf("the source got %d requests for its ACLs", n)
	}
}

func TestPreviewCountsAndWritesNothing(t *testing.T) {
	r := newFixture(t, nil)
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.setGroup("elsewhere", mirrortest.Group{Offsets: map[string]int64{"other": 1}})
	r.allow("bob")
	got, err := r.MetaSync.Preview(t.Context(), r.client, nil, []string{"t"})
	if err != nil || got.Groups != 1 || got.ACLs != 1 || r.CommittedOffset("g", "t") != -1 {
		t.Errorf("got %+v, %v, and the group is at %d here", got, err, r.CommittedOffset("g", "t"))
	}
	r.wantAllowed("bob", false)
}
