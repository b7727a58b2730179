package control

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	retryBackoff = 100 * time.Millisecond
	// newTopicTries is how often a topic's settings are requested while the source returns a
	// retriable error, as a broker does that does not know a new topic yet.
	newTopicTries = 20
)

// source is a client of a mirror's source.
type source struct {
	client   *kgo.Client
	address  string
	id       string // the cluster id that the source must have; "" while a mirror is being created
	settings mirror.Settings
	origins  *mirror.Origins // from the source's last response; nil before the first
	probing  sync.Mutex      // guards the next two fields
	// hiddenByACLs is the result of hiddenTopics for the ACLs in probedACLs.
	hiddenByACLs []mirror.HiddenTopic
	probedACLs   []acl.Binding
}

// connect creates a client for a mirror's source, without dialling. The caller closes the client.
func (s *Service) connect(head metadata.MirrorHeader) (*source, error) {
	settings, err := mirror.ParseSettings(head.Settings)
	if err != nil {
		return nil, err
	}
	plain, err := clientauth.DecryptSecrets(s.o.Config.Key, head.Settings)
	if err != nil {
		return nil, err
	}
	opts, err := plain.OptionsInsideBroker(s.o.Config.AWSHosts)
	if err != nil {
		return nil, err
	}
	client, err := kgo.NewClient(append(opts,
		kgo.ClientID(kctlmsg.MirrorClientID), kgo.MaxVersions(nil), kgo.DisableClientMetrics(), kgo.RequestRetries(3),
		kgo.SoftwareNameAndVersion("kctl", "mirror"), // a Karst source then offers kctlmsg.MirrorOrigins
		kgo.MetadataMinAge(retryBackoff), kgo.RetryBackoffFn(func(int) time.Duration { return retryBackoff }),
		clientauth.WithAWSProfileWarnings(func(text string) { s.o.Logger.Warn(text, "source", plain[clientauth.SettingBootstrapServers]) }),
	)...)
	return &source{client: client, address: plain["bootstrap.servers"], id: head.SourceID, settings: settings}, err
}

// sourceListing is the source's cluster id and topics, from one Metadata response.
type sourceListing struct {
	clusterID string
	broker    int32                // one of the source's brokers
	topics    []mirror.SourceTopic // sorted by name, without their settings
	others    []mirror.SourceTopic // the topics that the mirror neither has nor selects
	// origins is what the source has copied from this cluster. The topics that it is still copying
	// are not listed; copiedFromHere counts them.
	origins        mirror.Origins
	copiedFromHere int
	replaced       map[string]mirror.LocalOverrides // see mirror.SourceSnapshot.Replaced
}

func (l *sourceListing) topic(name string) (*mirror.SourceTopic, bool) {
	return mirror.FindTopic(l.topics, name)
}

// listTopics returns the source's topics that m already copies or that its filters select. With
// checkPermissions it also finds the topics that the mirror's user may not read or freeze, which
// Kafka reports from 2.3 on.
func (s *source) listTopics(ctx context.Context, m *metadata.Mirror, checkPermissions bool,
) (l sourceListing, err error) {
	listed, err := sourcecluster.ListTopics(ctx, s.client, checkPermissions)
	if err := s.checkClusterID(listed.ClusterID, err); err != nil {
		return l, err
	}
	l.clusterID, l.broker = listed.ClusterID, listed.Broker
	for _, t := range listed.Topics {
		if _, has := m.Topic(t.Name); !has && !s.settings.SelectsTopic(t.Name) {
			l.others = append(l.others, t)
		} else {
			l.topics = append(l.topics, t)
		}
	}
	unlisted, err := s.unlistedTopics(ctx, m, l)
	if err != nil {
		return l, err
	}
	l.topics = append(l.topics, unlisted...)
	slices.SortFunc(l.topics, func(a, b mirror.SourceTopic) int { return strings.Compare(a.Name, b.Name) })
	if s.origins != nil {
		l.applyOrigins(*s.origins, m)
	}
	return l, nil
}

// checkClusterID returns an error unless a request has reached the mirror's source cluster.
func (s *source) checkClusterID(clusterID string, err error) error {
	switch {
	case err != nil:
		return fmt.Errorf("cannot reach the source at %s: %w", s.address, err)
	case clusterID == "":
		return fmt.Errorf("%s reports no cluster ID; the source must be Kafka 2.1 or later", s.address)
	case s.id != "" && clusterID != s.id:
		return fmt.Errorf("%s belongs to cluster %s, but the mirror's source cluster is %s", s.address, clusterID, s.id)
	}
	return nil
}

// loadTopicSettings reads the named settings, or all settings if none is named, for each topic
// whose settings have not been read yet. After an error, the remaining topics are unchanged.
func (s *source) loadTopicSettings(ctx context.Context, topics []mirror.SourceTopic, names ...string) (err error) {
	for part := range slices.Chunk(topics, sourcecluster.TopicsPerRequest) {
		again := true
		for try := 0; again && err == nil && try < newTopicTries; try++ {
			if try > 0 {
				timeutil.Sleep(ctx.Done(), retryBackoff)
			}
			again, err = s.readSettings(ctx, part, names)
		}
	}
	return err
}

// The values of mirror.SourceTopic.Problem that stand for missing permissions.
const (
	needsDescribeConfigs = "the mirror's user needs DescribeConfigs on the source topic"
	needsDescribe        = "the mirror's user needs Describe, Read and DescribeConfigs on the source topic"
	needsRead            = "the mirror's user needs Read on the source topic"
	needsReadAndConfigs  = "the mirror's user needs Read and DescribeConfigs on the source topic"
)

// readSettings sends one request for the settings of those topics that have none yet. again
// indicates that a topic had a retriable error.
func (s *source) readSettings(ctx context.Context, topics []mirror.SourceTopic, names []string,
) (again bool, err error) {
	isDone := func(t mirror.SourceTopic) bool { return t.Settings != nil || len(t.Epochs) == 0 }
	asked := topicNames(slices.DeleteFunc(slices.Clone(topics), isDone))
	read, err := sourcecluster.Settings(ctx, s.client, kmsg.ConfigResourceTypeTopic, asked, names...)
	if err != nil {
		return false, fmt.Errorf("failed to read topic settings from %s: %w", s.address, err)
	}
	for i := range topics {
		t := &topics[i]
		switch err := read[t.Name].Err(); {
		case isDone(*t):
		case errors.Is(err, kerr.TopicAuthorizationFailed):
			t.Problem = needsDescribeConfigs
		case err != nil:
			t.Problem, again = "the source did not return the topic's settings: "+err.Error(), again || kerr.IsRetriable(err)
		default:
			t.Problem, t.Settings = "", read[t.Name].Value()
		}
	}
	return again, nil
}

// checkAdvertised returns an error if the source advertises a broker to which this broker may not
// authenticate with its own AWS credentials. Each authentication checks that too, but only once the
// mirror exists.
func (s *Service) checkAdvertised(ctx context.Context, source *source, settings clientauth.Settings) error {
	if !settings.UsesProcessAWSCredentials() {
		return nil
	}
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // nil would ask for all
	resp, err := req.RequestWith(ctx, source.client)
	if err != nil {
		return source.checkClusterID("", err)
	}
	for _, b := range resp.Brokers {
		addr := net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))
		if err := settings.CheckAWSHostAllowed(s.o.Config.AWSHosts, addr); err != nil {
			return fmt.Errorf("source broker %d: %w", b.NodeID, err)
		}
	}
	return nil
}
