package managedkafka

import "github.com/twmb/franz-go/pkg/kmsg"

// Service specifies how the proxy's responses differ from the broker's. The zero value imitates
// plain Apache Kafka: it only hides Karst's own APIs and settings.
type Service struct {
	// Edit, if not nil, is called for each response after all other rewriting. It may modify or
	// delay the response.
	Edit func(kmsg.Response)
	// IAM, if not nil, authenticates each new connection.
	IAM *IAM

	clusterID      string
	versions       map[int16]int16 // the highest version by API key; nil: all of Kafka's APIs
	visibleConfigs string          // the settings that are described; empty: all of Kafka's
	defaults       string          // name=value, for the topics that do not set the name

	noEpochs, noBrokerSettings, noEmptyGroups bool
	hiddenBatches, fixedSchemas               bool
	noQuotasOrUsers, numberedUsers            bool
	escapedACLs                               bool
}

// HiddenBatchContent is content that marks a batch which Redpanda omits from its fetch responses,
// like the fence batch that begins each of its transactions. Produce it in a batch of its own,
// without compression.
const HiddenBatchContent = "(fence)"

const commonConfigs = "cleanup.policy retention.ms retention.bytes max.message.bytes delete.retention.ms " +
	"message.timestamp.type compression.type min.compaction.lag.ms"

var (
	// EventHubs imitates Azure Event Hubs. It has no leader epochs, ACLs, quotas or config changes,
	// and does not list empty groups.
	EventHubs = Service{
		clusterID: "acme.hubs.invalid", visibleConfigs: "cleanup.policy retention.ms",
		noEpochs: true, noBrokerSettings: true, noEmptyGroups: true,
		versions: map[int16]int16{
			0: 7, 1: 6, 2: 7, 3: 5, 8: 8, 9: 8, 10: 1, 11: 7, 12: 4, 13: 4, 14: 5, 15: 5, 16: 4,
			17: 1, 18: 3, 22: 4, 32: 2, 36: 1,
		},
	}
	// Redpanda has its own defaults, omits each HiddenBatchContent, and rejects config changes to
	// _schemas.
	Redpanda = Service{
		clusterID: "redpanda.6f1c0a52-3d0e-4b7a-9a53-0c2f5e7d8b11", visibleConfigs: commonConfigs,
		hiddenBatches: true, fixedSchemas: true,
		defaults: "delete.retention.ms=-1 flush.ms=100 flush.bytes=262144 max.compaction.lag.ms=9223372036854 " +
			"max.message.bytes=1048576 message.timestamp.before.max.ms=9223372036854 min.cleanable.dirty.ratio=0.2 " +
			"redpanda.remote.write=false segment.bytes=134217728 segment.ms=1209600000 write.caching=false",
		versions: map[int16]int16{
			0: 7, 1: 11, 2: 4, 3: 8, 8: 8, 9: 7, 10: 3, 11: 6, 12: 4, 13: 4, 14: 4, 15: 5, 16: 4,
			17: 1, 18: 3, 22: 3, 23: 4, 29: 2, 32: 4, 33: 2, 35: 2, 36: 2, 44: 1, 48: 1, 61: 0,
		},
	}
	// MSKServerless has the APIs and settings of Amazon MSK Serverless. Set IAM to require its
	// authentication.
	MSKServerless = Service{
		visibleConfigs: commonConfigs + " max.compaction.lag.ms",
		versions: map[int16]int16{
			0: 9, 1: 12, 2: 6, 3: 11, 8: 8, 9: 7, 10: 3, 11: 7, 12: 4, 13: 4, 14: 5, 15: 5, 16: 4,
			17: 1, 18: 3, 22: 4, 23: 4, 32: 4, 36: 2, 44: 1,
		},
	}
	// Confluent imitates Confluent Cloud. It has settings of its own and numeric principals, and
	// does not list quotas or users.
	Confluent = Service{
		clusterID: "lkc-a1b2c3", noQuotasOrUsers: true, numberedUsers: true,
		defaults: "confluent.value.schema.validation=false max.message.bytes=2097164 segment.bytes=104857600 " +
			"min.insync.replicas=2 message.format.version=3.0-IV1 " +
			"message.timestamp.difference.max.ms=9223372036854775807",
	}
	// Aiven lists ACLs whose names are escaped as in a regular expression.
	Aiven = Service{escapedACLs: true}
)

// maxVersion returns the highest supported version of an API, and whether the service supports the
// API.
func (s *Service) maxVersion(key int16) (int16, bool) {
	switch {
	case key == kmsg.ApiVersions.Int16():
		return 3, true // later versions can name the cluster's id
	case s.versions != nil:
		version, listed := s.versions[key]
		return version, listed
	case kmsg.RequestForKey(key) == nil:
		return 0, false
	}
	return kmsg.RequestForKey(key).MaxVersion(), true
}
