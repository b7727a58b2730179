package ops

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Credentials are the SCRAM mechanisms of one user, each with its iteration count.
type Credentials map[scram.Mechanism]int32

// Users returns those of the named users that exist, or all users if none is named.
func (c Client) Users(ctx context.Context, names ...string) (map[string]Credentials, error) {
	return describeUsers(ctx, c.RequestorFor(c.Kafka), names...)
}

func describeUsers(ctx context.Context, from kmsg.Requestor, names ...string) (map[string]Credentials, error) {
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	for _, name := range names {
		req.Users = append(req.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
	}
	resp, err := req.RequestWith(ctx, from)
	if err != nil {
		return nil, err
	}
	users := map[string]Credentials{}
	for _, r := range resp.Results {
		if r.ErrorCode == kerr.ResourceNotFound.Code {
			continue
		}
		if r.ErrorCode != 0 {
			return nil, operr.FromCode(r.ErrorCode, r.ErrorMessage)
		}
		users[r.User] = Credentials{}
		for _, c := range r.CredentialInfos {
			users[r.User][scram.Mechanism(c.Mechanism)] = c.Iterations
		}
	}
	return users, operr.FromCode(resp.ErrorCode, resp.ErrorMessage)
}

// SetPassword stores one credential. The protocol allows only one change per user in a request.
func (c Client) SetPassword(ctx context.Context, user string, m scram.Mechanism, iterations int32,
	password string,
) error {
	upsert := kadm.UpsertSCRAM{User: user, Mechanism: kadm.ScramMechanism(m), Iterations: iterations, Password: password}
	return c.alterUser(ctx, user, nil, []kadm.UpsertSCRAM{upsert})
}

// DeleteCredential removes one credential of a user.
func (c Client) DeleteCredential(ctx context.Context, user string, m scram.Mechanism) error {
	return c.alterUser(ctx, user, []kadm.DeleteSCRAM{{User: user, Mechanism: kadm.ScramMechanism(m)}}, nil)
}

func (c Client) alterUser(ctx context.Context, user string, deletions []kadm.DeleteSCRAM,
	upserts []kadm.UpsertSCRAM,
) error {
	results, err := c.Admin.AlterUserSCRAMs(ctx, deletions, upserts)
	r, found := results[user]
	return operr.ItemError(found, operr.WithMessage(r.Err, r.ErrMessage), err)
}

// WaitForUser waits until every broker shows the iteration counts; 0 stands for a deleted
// credential. It cannot detect a change of the password alone.
func (c Client) WaitForUser(ctx context.Context, user string, want Credentials) error {
	return c.waitWhileAllowed(ctx, "the change to user "+user, func(b *kgo.Broker) (bool, error) {
		users, err := describeUsers(ctx, b, user)
		return includes(users[user], want), err
	})
}

// WaitForToken waits until every broker shows a delegation token with this expiry. If the expiry
// was changed, the token may also be gone.
func (c Client) WaitForToken(ctx context.Context, t kadm.DelegationToken, changed bool) error {
	return c.waitWhileAllowed(ctx, "the token", func(b *kgo.Broker) (bool, error) {
		resp, err := kmsg.NewPtrDescribeDelegationTokenRequest().RequestWith(ctx, b)
		if err != nil {
			return false, err
		}
		for _, shown := range resp.TokenDetails {
			if shown.TokenID == t.TokenID {
				return !changed || shown.ExpiryTimestamp == t.ExpiryTimestamp.UnixMilli(), nil
			}
		}
		return changed || t.ExpiryTimestamp.Before(c.Now()), operr.FromCode(resp.ErrorCode, nil)
	})
}

// HasPassword reports whether all credentials of a user have this password. It needs Alter on the
// cluster, and fails on Apache Kafka.
func (c Client) HasPassword(ctx context.Context, user string, have Credentials, password string) (bool, error) {
	for m, iterations := range have {
		q := kctlmsg.CheckPasswordRequest{User: user, Mechanism: int8(m)}
		a, err := kctlmsg.CheckPassword.Call(ctx, c.Kafka, q)
		if err = cmp.Or(err, a.Err()); err != nil {
			return false, err
		}
		credential, err := scram.DeriveCredential(m, password, a.Salt, iterations)
		if err != nil {
			return false, err
		}
		q.Proof = m.Sum(credential.StoredKey)
		a, err = kctlmsg.CheckPassword.Call(ctx, c.Kafka, q)
		if !a.Matches {
			return false, cmp.Or(err, a.Err())
		}
	}
	return len(have) > 0, nil
}
