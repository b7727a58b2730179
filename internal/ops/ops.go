// Package ops implements the administrative operations that kctl, its equivalents of Kafka's tools
// and the web console share. Each front end parses its input, calls an operation and displays the
// result. An operation reaches the cluster through a Client, with the permissions of one user, and
// prints nothing.
//
// A read-only operation returns data. An operation that modifies the cluster returns a Change,
// which a ChangeRunner executes: it shows what would be lost, prompts for approval, applies the
// change, and waits until the effect is visible on every broker.
//
// The package also has the building blocks of such operations:
//   - SplitIntoChunks splits a request whose size grows with the cluster.
//   - BestEffortRequestor fetches nonessential data without causing authorization errors.
//   - Retry repeats a request during a failover.
//   - Client.SurveyCluster and Client.GatherHealthSnapshot collect the input of the health checks.
//
// Subpackages have the operations on groups, partitions, records, mirrors, backups, schemas and
// transactions. Package operr classifies their errors.
package ops

import (
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// ResponseTimeout is how long one broker may take to respond to a query. A suspended broker never
// responds.
const ResponseTimeout = 3 * time.Second

// Client accesses a cluster as one user.
type Client struct {
	Kafka *kgo.Client
	Admin *kadm.Client // wraps Kafka
	// Timeout is how long the caller waits for a whole operation. Retries take a part of it.
	Timeout time.Duration
	// Seeds are the bootstrap addresses that the user specified. It is nil if the seed brokers of
	// the field Kafka are not addresses that brokers advertise.
	Seeds []string
	// ClusterLabel identifies the cluster in prompts.
	ClusterLabel string
	// Derive creates another client for the same user, with additional options. The caller closes
	// it.
	Derive func(...kgo.Opt) (*kgo.Client, error)
	// Now returns the reference time for ages and relative times.
	Now func() time.Time
	// Warn reports something that the user should know although the operation succeeds.
	Warn func(format string, args ...any)

	optional bool // see BestEffort
}
