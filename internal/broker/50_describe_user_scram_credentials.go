package broker

import (
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/protocol"
)

var (
	errNoSuchUser    = errors.New("the user credential does not exist")
	errDuplicateUser = errors.New("a user cannot appear twice in one request")
)

// DescribeUserScramCredentials, key 50, version 0 (KIP-554). Without names it lists all users. Salts and keys are never sent.
func (h *accountsAPI) describeUsers(c *protocol.Call, req *kmsg.DescribeUserSCRAMCredentialsRequest) {
	if err := h.authz.checkCluster(c, acl.Describe); err != nil {
		c.Reply(&kmsg.DescribeUserSCRAMCredentialsResponse{ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)})
		return
	}
	s, times := h.currentSecurity(c), map[string]int{}
	for _, u := range req.Users {
		times[u.Name]++
	}
	if len(req.Users) == 0 {
		for u := range s.Users.All() {
			times[u.User] = 1
		}
	}
	resp := kmsg.NewPtrDescribeUserSCRAMCredentialsResponse()
	for _, user := range slices.Sorted(maps.Keys(times)) {
		infos, err := credentialInfos(s, user)
		if times[user] > 1 {
			infos, err = nil, errDuplicateUser
		}
		resp.Results = append(resp.Results, kmsg.DescribeUserSCRAMCredentialsResponseResult{
			User: user, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err), CredentialInfos: infos,
		})
	}
	c.Reply(resp)
}

func credentialInfos(s *metadata.Security, user string) (infos []kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo, _ error) {
	for _, m := range scram.Mechanisms {
		if c, ok := s.Credential(user, m); ok {
			infos = append(infos, kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{
				Mechanism: int8(m), Iterations: c.Iterations,
			})
		}
	}
	if len(infos) == 0 {
		return nil, errNoSuchUser
	}
	return infos, nil
}
