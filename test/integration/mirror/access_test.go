package mirror_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// startSiteWithACLs starts a broker with an authorizer, on which every client is a super user.
func startSiteWithACLs(t *testing.T) *site {
	return startSite(t, 1, testcluster.WithSettings("authorizer.class.name="+authorizer, "super.users=User:ANONYMOUS",
		"offsets.topic.num.partitions=1"))
}

func readersOfT(users ...string) *kadm.ACLBuilder {
	principals := make([]string, len(users))
	for i, user := range users {
		principals[i] = "User:" + user
	}
	return allowing("", kadm.OpRead).Allow(principals...).Topics("t")
}

func TestRevocationsSurviveAFailback(t *testing.T) {
	testkit.SlowParallel(t)
	main, standby := startSiteWithACLs(t), startSiteWithACLs(t)
	main.CreateTopic("t", 1)
	main.grant(readersOfT("alice", "bob", "carol", "dave"))
	main.setQuota(kadm.AlterClientQuotaOp{Value: 1000})
	standby.create("main", main)
	standby.awaitAccess("alice", "bob", "carol", "dave", "1000")
	standby.change("main", kctlmsg.MirrorActionFailover)
	standby.awaitState("main", kctlmsg.MirrorStateStopped)

	main.revoke(readersOfT("carol")) // these two changes were never mirrored
	main.grant(readersOfT("late"))
	standby.revoke(readersOfT("alice"))
	standby.setQuota(kadm.AlterClientQuotaOp{Value: 2000})
	plan := main.create("standby", standby)
	if !notesMention(plan.AccessEffects, "", "User:alice") || !notesMention(plan.Skipped, "", "User:carol") ||
		!notesMention(plan.Skipped, "", "User:late") {
		t.Errorf("the plan says %+v", plan.MirrorMetadata)
	}
	main.awaitAccess("bob", "dave", "late", "2000")
	standby.grant(readersOfT("alice"))
	main.awaitAccess("alice", "bob", "dave", "late", "2000")
	standby.revoke(readersOfT("dave"))
	main.change("standby", kctlmsg.MirrorActionCutover)
	main.awaitState("standby", kctlmsg.MirrorStateStopped)
	main.awaitAccess("alice", "bob", "late", "2000")

	main.change("standby", kctlmsg.MirrorActionDelete)
	standby.change("main", kctlmsg.MirrorActionDelete)
	main.revoke(readersOfT("alice"))
	standby.create("main", main)
	standby.awaitAccess("bob", "late", "2000")
	main.revoke(readersOfT("bob"))
	main.setQuota(kadm.AlterClientQuotaOp{Remove: true})
	standby.awaitAccess("late")
}

func TestRevocationsPersistBetweenTwoActiveSites(t *testing.T) {
	testkit.SlowParallel(t)
	east, west := startSiteWithACLs(t), startSiteWithACLs(t)
	east.create("west", west)
	west.create("east", east)
	east.grant(readersOfT("a", "b"))
	west.awaitAccess("a", "b")
	west.change("east", kctlmsg.MirrorActionPause) // so east polls while west still has the mirrored ACL
	east.revoke(readersOfT("a"))
	west.grant(readersOfT("c"))
	east.awaitAccess("b", "c")
	west.change("east", kctlmsg.MirrorActionResume)
	west.awaitAccess("b", "c")
}

func TestMirrorOfOneTopicGrantsAccessToNothingElse(t *testing.T) {
	testkit.SlowParallel(t)
	source, here := startSiteWithACLs(t), startSiteWithACLs(t)
	here.CreateTopic("payroll", 1)
	source.CreateTopic("prices", 1)
	source.Produce("prices", 0, "a")
	source.commitAt("shop", "prices", 1)
	source.grant(allowing("*", kadm.OpRead).Topics("*").Groups("*"))
	source.grant(allowing("intern", kadm.OpAlter).Clusters())
	source.setQuota(kadm.AlterClientQuotaOp{Value: 1})
	here.Eventually(func() error { // until the plan shows the ACLs
		all := here.tryCreate("all", source, true)
		return testkit.ErrorUnless(notesMention(all.AccessEffects, "", "own topic payroll"), "the plan is %+v", all)
	})

	plan := here.create("p", source, "topics.include=prices")
	if plan.ACLs != 2 || plan.Quotas != 0 || !notesMention(plan.Skipped, "", "User:intern") {
		t.Errorf("the plan says %+v", plan.MirrorMetadata)
	}
	here.await("p", "the ACLs", func(m kctlmsg.Mirror) bool { return m.ACLs == 2 })
	every := kadm.NewACLs().AnyResource().ResourcePatternType(kadm.ACLPatternAny).Allow().AllowHosts().Operations()
	var names []string
	for _, a := range certstest.Must(here.Admin.DescribeACLs(here.Ctx(), every))[0].Described {
		names = append(names, a.Name)
	}
	slices.Sort(names)
	if !slices.Equal(names, []string{"prices", "shop"}) {
		t.Errorf("there are ACLs for %q", names)
	}
	here.change("p", kctlmsg.MirrorActionFailover)
	if notesText := fmt.Sprint(here.change("p", kctlmsg.MirrorActionDelete).Notes); !strings.Contains(notesText, "2 ACLs") {
		t.Errorf("the deletion says %s", notesText)
	}
}
