package e2ekit

import (
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// SCRAMCredentials returns the option that authenticates as a user, with the password NAME-secret.
func SCRAMCredentials(user string) kgo.Opt {
	return kgo.SASL(scram.Auth{User: user, Pass: user + "-secret"}.AsSha512Mechanism())
}
