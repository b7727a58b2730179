package broker_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/karsttest"
)

func TestACLRequestsReturnSecurityDisabled(t *testing.T) {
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

func TestTokenRequestsReturnTokensDisabled(t *testing.T) {
	w := dial(t, karsttest.Start(t))
	want(t, "create", ask[*kmsg.CreateDelegationTokenResponse](w, 3, kmsg.NewPtrCreateDelegationTokenRequest()).ErrorCode, 61)
	want(t, "renew", ask[*kmsg.RenewDelegationTokenResponse](w, 2, kmsg.NewPtrRenewDelegationTokenRequest()).ErrorCode, 61)
	want(t, "expire", ask[*kmsg.ExpireDelegationTokenResponse](w, 2, kmsg.NewPtrExpireDelegationTokenRequest()).ErrorCode, 61)
	want(t, "describe", ask[*kmsg.DescribeDelegationTokenResponse](w, 3, kmsg.NewPtrDescribeDelegationTokenRequest()).ErrorCode, 61)
}
