// Package ops holds operations that take a client and return data. kctl, Kafka's tools and the
// console parse their input, call an operation and show its result.
package ops

import (
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// ResponseTimeout is how long one broker may take to answer a question. A suspended one never does.
const ResponseTimeout = 3 * time.Second

// Client reaches a cluster as one user.
type Client struct {
	Kafka *kgo.Client
	Admin *kadm.Client // on Kafka
	// Timeout is how long the caller waits for a whole operation. Retries take a part of it.
	Timeout time.Duration
	// Seeds are the bootstrap addresses that the user gave. It is nil if the seeds of the client
	// Kafka are not addresses that brokers advertise.
	Seeds []string
	// ClusterLabel names the cluster in a question to the user.
	ClusterLabel string
	// Derive makes another client of the same user, with more options. The caller closes it.
	Derive func(...kgo.Opt) (*kgo.Client, error)
	// Now is the time that ages and relative times count from.
	Now func() time.Time
	// Warn receives what the user should know although the operation succeeds.
	Warn func(format string, args ...any)

	optional bool // see Optionally
}
