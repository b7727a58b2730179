package broker_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/karsttest"
)

func TestACLRequestsAnswerSecurityDisabled(t *testing.T) {
	w := dial(t, karsttest.Start(t))
	describe := &kmsg.DescribeACLsRequest{ResourceType: 1, ResourcePatternType: 1, Operation: 1, PermissionType: 1}
	add := &kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{{
		ResourceType: 2, ResourceName: "t", ResourcePatternType: 3, Principal: "User:a", Host: "*", Operation: 3, PermissionType: 3,
	}}}
	remove := &kmsg.DeleteACLsRequest{Filters: []kmsg.DeleteACLsRequestFilter{{ResourceType: 1, ResourcePatternType: 1, Operation: 1, PermissionType: 1}}}
	for _, v := range []int16{3, 0} {
		want(t, "DescribeAcls", ask[*kmsg.DescribeACLsResponse](w, v, describe).ErrorCode, 54)
		want(t, "CreateAcls", ask[*kmsg.CreateACLsResponse](w, v, add).Results[0].ErrorCode, 54)
		want(t, "DeleteAcls", ask[*kmsg.DeleteACLsResponse](w, v, remove).Results[0].ErrorCode, 54)
	}
}

func TestTokenRequestsAnswerTokensDisabled(t *testing.T) {
	w := dial(t, karsttest.Start(t))
	want(t, "create", ask[*kmsg.CreateDelegationTokenResponse](w, 3, kmsg.NewPtrCreateDelegationTokenRequest()).ErrorCode, 61)
	want(t, "renew", ask[*kmsg.RenewDelegationTokenResponse](w, 2, kmsg.NewPtrRenewDelegationTokenRequest()).ErrorCode, 61)
	want(t, "expire", ask[*kmsg.ExpireDelegationTokenResponse](w, 2, kmsg.NewPtrExpireDelegationTokenRequest()).ErrorCode, 61)
	want(t, "describe", ask[*kmsg.DescribeDelegationTokenResponse](w, 3, kmsg.NewPtrDescribeDelegationTokenRequest()).ErrorCode, 61)
}

func TestNoQuotasExistAndNoneCanBeSet(t *testing.T) {
	w := dial(t, karsttest.Start(t))
	// The Java client fails on a null list.
	if r := ask[*kmsg.DescribeClientQuotasResponse](w, 1, kmsg.NewPtrDescribeClientQuotasRequest()); r.ErrorCode != 0 || r.Entries == nil || len(r.Entries) > 0 {
		t.Errorf("described %#v", r)
	}
	for remove, code := range map[bool]int16{false: 42, true: 0} {
		got := ask[*kmsg.AlterClientQuotasResponse](w, 1, &kmsg.AlterClientQuotasRequest{Entries: []kmsg.AlterClientQuotasRequestEntry{{
			Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "client-id", Name: new("c")}},
			Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: 1000, Remove: remove}},
		}}}).Entries[0]
		if got.ErrorCode != code || *got.Entity[0].Name != "c" {
			t.Errorf("remove=%v: %+v", remove, got)
		}
	}
}

func TestNoUsersExistAndNoneCanBeCreated(t *testing.T) {
	w := dial(t, karsttest.Start(t))
	altered := ask[*kmsg.AlterUserSCRAMCredentialsResponse](w, 0, &kmsg.AlterUserSCRAMCredentialsRequest{
		Upsertions: []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{{Name: "new", Mechanism: 1, Iterations: 4096}},
		Deletions:  []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: "old", Mechanism: 1}},
	}).Results
	want(t, "upsertion", altered[0].ErrorCode, 33)
	want(t, "deletion", altered[1].ErrorCode, 91)
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	if r := ask[*kmsg.DescribeUserSCRAMCredentialsResponse](w, 0, req); r.ErrorCode != 0 || len(r.Results) > 0 {
		t.Errorf("described %+v", r)
	}
	req.Users = []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "new"}}
	want(t, "a named user", ask[*kmsg.DescribeUserSCRAMCredentialsResponse](w, 0, req).Results[0].ErrorCode, 91)
}
