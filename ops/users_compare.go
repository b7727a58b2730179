package ops

import (
	"cmp"
	"context"

	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/scram"
)

// HasPassword reports whether all credentials of a user have this password. It needs Alter on the
// cluster, and fails on Apache Kafka.
func (c Client) HasPassword(ctx context.Context, user string, have Credentials, password string) (bool, error) {
	for m, iterations := range have {
		q := private.CheckPasswordRequest{User: user, Mechanism: int8(m)}
		a, err := private.CheckPassword.Call(ctx, c.Kafka, q)
		if err = cmp.Or(err, a.Err()); err != nil {
			return false, err
		}
		credential, err := scram.Derive(m, password, a.Salt, iterations)
		if err != nil {
			return false, err
		}
		q.Proof = m.Sum(credential.StoredKey)
		a, err = private.CheckPassword.Call(ctx, c.Kafka, q)
		if !a.Matches {
			return false, cmp.Or(err, a.Err())
		}
	}
	return len(have) > 0, nil
}
