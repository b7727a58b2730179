package metasync_test

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
)

func (r fixture) requestsForUsers() []*kmsg.DescribeUserSCRAMCredentialsRequest {
	return mirrortest.ServedRequests[*kmsg.DescribeUserSCRAMCredentialsRequest](r.source)
}

func TestUsersAreListedOnlyWithPermissionAndNeverWithNullList(t *testing.T) {
	r := newFixture(t, map[string]string{mirror.ACLsExclude: ".*"})
	r.source.WithState(func(st *mirrortest.State) { st.Users = []string{"carol"} })
	reject := func(why *kerr.Error) {
		mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeACLsResponse) { resp.ErrorCode = why.Code })
	}
	reject(kerr.ClusterAuthorizationFailed)
	r.syncer.ListUsers(t.Context(), r.client)
	_, err := r.MetaSync.Preview(t.Context(), r.client, nil, []string{"t"})
	r.must(err)
	r.wantNotes(r.syncer.Report().MissingPermissions, "Users cannot be read from the source. Grant Describe")
	if asked := r.requestsForUsers(); len(asked) > 0 {
		t.Fatalf("the source got %d requests that it must refuse", len(asked))
	}

	reject(kerr.SecurityDisabled)
	r.syncer.ListUsers(t.Context(), r.client)
	if got := r.syncer.Report().UsersToCreate; !slices.Equal(got, []string{"carol"}) {
		t.Errorf("the users to create are %q", got)
	}
	if r.requestsForUsers()[0].Users == nil {
		t.Error("the list of users is null")
	}
}

func TestCutoverNeedsNoPermissionOnTheCluster(t *testing.T) {
	r := newFixture(t, nil)
	rejected := kerr.ClusterAuthorizationFailed.Code
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeACLsResponse) { resp.ErrorCode = rejected })
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeClientQuotasResponse) { resp.ErrorCode = rejected })
	r.wantFinish()
	r.wantNotes(r.syncer.Report().MissingPermissions, "ACLs are not copied", "Quotas are not copied")
	if asked := r.requestsForUsers(); len(asked) > 0 {
		t.Errorf("the cut-over has asked for the users %d times", len(asked))
	}
}
