package broker

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
)

// securityOffAPI answers requests about delegation tokens (38-41), quotas (48, 49) and SCRAM users
// (50, 51). The broker has none of these: lists are empty and additions are refused. MirrorMaker 2 and the web consoles
// recognise the codes and go on.
type securityOffAPI struct{}

var (
	errNoTokens   = errors.New("delegation tokens are disabled")
	errNoQuotas   = errors.New("this broker does not enforce client quotas, so none can be set")
	errNoSCRAM    = errors.New("this broker does not authenticate clients, so no user can be created")
	errNoSuchUser = errors.New("the user does not exist")
)

func (securityOffAPI) apis() []protocol.API {
	return []protocol.API{
		protocol.Route(0, 3, func(c *protocol.Call, _ *kmsg.CreateDelegationTokenRequest) {
			c.Reply(&kmsg.CreateDelegationTokenResponse{ErrorCode: codeOf(errNoTokens)})
		}),
		protocol.Route(0, 2, func(c *protocol.Call, _ *kmsg.RenewDelegationTokenRequest) {
			c.Reply(&kmsg.RenewDelegationTokenResponse{ErrorCode: codeOf(errNoTokens)})
		}),
		protocol.Route(0, 2, func(c *protocol.Call, _ *kmsg.ExpireDelegationTokenRequest) {
			c.Reply(&kmsg.ExpireDelegationTokenResponse{ErrorCode: codeOf(errNoTokens)})
		}),
		protocol.Route(0, 3, func(c *protocol.Call, _ *kmsg.DescribeDelegationTokenRequest) {
			c.Reply(&kmsg.DescribeDelegationTokenResponse{ErrorCode: codeOf(errNoTokens)})
		}),
		protocol.Route(0, 1, describeQuotas),
		protocol.Route(0, 1, alterQuotas),
		protocol.Route(0, 0, describeUsers),
		protocol.Route(0, 0, alterUsers),
	}
}

func describeQuotas(c *protocol.Call, _ *kmsg.DescribeClientQuotasRequest) {
	c.Reply(&kmsg.DescribeClientQuotasResponse{Entries: []kmsg.DescribeClientQuotasResponseEntry{}}) // empty, not null
}

// alterQuotas accepts the removal of a quota that is not set, as Kafka does.
func alterQuotas(c *protocol.Call, req *kmsg.AlterClientQuotasRequest) {
	resp := kmsg.NewPtrAlterClientQuotasResponse()
	code, why := codeOf(errNoQuotas), message(errNoQuotas)
	for _, e := range req.Entries {
		out := kmsg.NewAlterClientQuotasResponseEntry()
		for _, part := range e.Entity {
			out.Entity = append(out.Entity, kmsg.AlterClientQuotasResponseEntryEntity{Type: part.Type, Name: part.Name})
		}
		if slices.ContainsFunc(e.Ops, func(op kmsg.AlterClientQuotasRequestEntryOp) bool { return !op.Remove }) {
			out.ErrorCode, out.ErrorMessage = code, why
		}
		resp.Entries = append(resp.Entries, out)
	}
	c.Reply(resp)
}

func describeUsers(c *protocol.Call, req *kmsg.DescribeUserSCRAMCredentialsRequest) {
	resp := kmsg.NewPtrDescribeUserSCRAMCredentialsResponse()
	out := kmsg.DescribeUserSCRAMCredentialsResponseResult{ErrorCode: codeOf(errNoSuchUser), ErrorMessage: message(errNoSuchUser)}
	for _, u := range req.Users {
		out.User = u.Name
		resp.Results = append(resp.Results, out)
	}
	c.Reply(resp)
}

// alterUsers answers once for each user.
func alterUsers(c *protocol.Call, req *kmsg.AlterUserSCRAMCredentialsRequest) {
	resp := kmsg.NewPtrAlterUserSCRAMCredentialsResponse()
	seen := map[string]bool{}
	answer := func(user string, err error) {
		if !seen[user] {
			seen[user] = true
			resp.Results = append(resp.Results, kmsg.AlterUserSCRAMCredentialsResponseResult{User: user, ErrorCode: codeOf(err), ErrorMessage: message(err)})
		}
	}
	for _, u := range req.Upsertions {
		answer(u.Name, errNoSCRAM)
	}
	for _, d := range req.Deletions {
		answer(d.Name, errNoSuchUser)
	}
	c.Reply(resp)
}
