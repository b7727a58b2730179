package control

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// These timeouts for calls to the source are well below kctlmsg.WorkerTimeout, which bounds the
// user's whole request, so that time is left to write to the metadata log.
const (
	sourceTimeout  = 5 * time.Second
	inspectTimeout = 3 * time.Second
)

func badRequest(format string, args ...any) error {
	return &controller.RequestError{Reason: fmt.Sprintf(format, args...)}
}

func rejected(format string, args ...any) error {
	return &mirror.RejectedError{Reason: fmt.Sprintf(format, args...)}
}

// Create reads the source and, unless the request is a dry run, creates the mirror with its topics.
// It creates nothing if any selected topic cannot be copied. With an error it also returns as much
// of the plan as is known.
func (s *Service) Create(ctx context.Context, q kctlmsg.CreateMirrorRequest) (kctlmsg.MirrorPlan, error) {
	plan := kctlmsg.MirrorPlan{Topics: []kctlmsg.MirrorPlanTopic{}}
	m, err := s.newMirror(q)
	if err != nil {
		return plan, err
	}
	source, found, err := s.describeSource(ctx, m, true)
	if err != nil {
		return plan, err
	}
	defer source.client.Close()
	m.SourceID, plan.SourceID = found.clusterID, found.clusterID
	if m.SourceID == s.o.Quorum.Image().ClusterID().String() {
		return plan, badRequest("the source %s is this same cluster; create the mirror on the destination cluster",
			source.address)
	}
	leftOut := source.excludeBrokerTopics(m, &found)
	s.addSizesAndPermissions(ctx, source, m, found, &plan)
	plan.Skipped = append(plan.Skipped, leftOut...)
	var d mirror.TopicDiff
	proposed := false
	err = s.o.Cluster.ProposeDecision(ctx, func(v controller.View) (metadata.Command, error) {
		if other, exists := metadata.MirrorsOf(v.Image).Get(m.Name); exists {
			if proposed && maps.Equal(other.Settings, m.Settings) { // our own earlier proposal was applied
				return nil, nil
			}
			return nil, &mirror.ExistsError{Name: m.Name}
		}
		d = s.diffTopics(v, m, found, true)
		d.Change.KeepOrigins = true
		d.Skipped = slices.Concat(originsNotes(found), d.Skipped)
		if err := errorFromNotes(rejectionNotes(d.Rejected)); err != nil || q.DryRun {
			return nil, err
		}
		d.Change.Header, proposed = &m.MirrorHeader, true
		return d.Change, nil
	})
	addDifferences(&plan, d)
	return plan, err
}

// excludeBrokerTopics excludes the topics of mirror.VendorTopicsToExclude from a new mirror, and
// returns a note about them.
func (s *source) excludeBrokerTopics(m *metadata.Mirror, found *sourceListing) []kctlmsg.MirrorNote {
	names := mirror.VendorTopicsToExclude(topicNames(found.topics), m.Settings)
	if len(names) == 0 {
		return nil
	}
	m.Settings[mirror.TopicsExclude] = mirror.WithExclusion(m.Settings, mirror.VendorTopicsPattern)
	s.settings, _ = mirror.ParseSettings(m.Settings) // they were valid without the pattern
	found.topics = slices.DeleteFunc(found.topics, func(t mirror.SourceTopic) bool { return !s.settings.SelectsTopic(t.Name) })
	return []kctlmsg.MirrorNote{{Text: "the mirror excludes topics written by the source's brokers: " +
		strings.Join(names, ", ") + "; to copy them, override the exclusion list with --exclude-topics '__.*'"}}
}

// newMirror validates a request as far as that is possible without the source, and returns the
// mirror with its secrets encrypted.
func (s *Service) newMirror(q kctlmsg.CreateMirrorRequest) (*metadata.Mirror, error) {
	if metadata.CheckTopicName(q.Name) != nil {
		return nil, badRequest("a mirror name must consist of 1 to 249 letters, digits, dots, underscores or hyphens")
	}
	im := s.o.Quorum.Image()
	if _, exists := metadata.MirrorsOf(im).Get(q.Name); exists {
		return nil, &mirror.ExistsError{Name: q.Name}
	}
	settings, err := s.mergeAndEncryptSettings(nil, q.Settings)
	return &metadata.Mirror{Name: q.Name, Settings: settings}, err
}

// maxSettingsBytes limits the total size of a mirror's settings. It leaves room for long lists of
// topics and for certificate chains.
const maxSettingsBytes = 1 << 20

// mergeAndEncryptSettings applies changes to a mirror's stored settings, encrypts the secrets and
// validates the result.
func (s *Service) mergeAndEncryptSettings(stored, changes map[string]string) (map[string]string, error) {
	sealed, err := clientauth.EncryptSecrets(s.o.Config.Key, stored, changes)
	if err == nil {
		_, err = mirror.ParseSettings(sealed)
	}
	if err == nil {
		err = mirror.CheckFilterChanges(stored, changes)
	}
	// an existing mirror may keep its current URL
	if err == nil && sealed[clientauth.SettingTokenEndpoint] != stored[clientauth.SettingTokenEndpoint] {
		err = s.checkTokenURL(sealed)
	}
	if err != nil {
		return nil, badRequest("%v", err)
	}
	size := 0
	for name, value := range sealed {
		size += len(name) + len(value)
	}
	if size > maxSettingsBytes {
		return nil, badRequest("the settings of a mirror must not exceed 1 MiB")
	}
	return sealed, nil
}

// checkTokenURL returns an error if a mirror's settings make the brokers fetch tokens from a URL
// that the operator has not allowed. The source gets those tokens, and a user chooses the source.
func (s *Service) checkTokenURL(settings map[string]string) error {
	if url := settings[clientauth.SettingTokenEndpoint]; url == "" || slices.Contains(s.o.Config.TokenURLs, url) {
		return nil
	}
	return fmt.Errorf("the mirror's %s is not an allowed URL; add it to karst.sasl.oauthbearer.allowed.urls on all "+
		"brokers, and restart them", clientauth.SettingTokenEndpoint)
}

// describeSource connects to a mirror's source for one user request, and lists its topics. Unless
// it returns an error, the caller closes the client. It reads the settings of the topics that are
// not mirrored yet, as many as sourceTimeout allows; the controller's poller adds the rest later.
// With checkPermissions, it sets Problem on each topic that the mirror's user may not read.
func (s *Service) describeSource(ctx context.Context, m *metadata.Mirror, checkPermissions bool,
) (*source, sourceListing, error) {
	source, err := s.connect(m.MirrorHeader)
	if err != nil {
		return nil, sourceListing{}, badRequest("%v", err)
	}
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	if err := s.checkAdvertised(ctx, source, m.Settings); err != nil {
		source.client.Close()
		return nil, sourceListing{}, rejected("%v", err)
	}
	found, err := s.listWithOrigins(ctx, source, m, checkPermissions)
	if err != nil {
		source.client.Close()
		return nil, found, rejected("%v", err)
	}
	im := s.o.Quorum.Image()
	added := slices.DeleteFunc(slices.Clone(found.topics), func(t mirror.SourceTopic) bool {
		mt, known := m.Topic(t.Name)
		if known {
			_, known = im.TopicByID(mt.ID)
		}
		return known
	})
	_ = source.loadTopicSettings(ctx, added) // the poller retries, and reports a persistent error
	source.loadStarts(ctx, im, added)
	for _, t := range added {
		listed, _ := found.topic(t.Name)
		*listed = t
	}
	for i := 0; checkPermissions && i < len(found.topics); i++ {
		if t := &found.topics[i]; t.ReadDenied && t.Problem == needsDescribeConfigs {
			t.Problem = needsReadAndConfigs
		} else if t.ReadDenied {
			t.Problem = needsRead
		}
	}
	return source, found, nil
}

// addSizesAndPermissions adds to the plan how much there is to copy, and which permissions the
// mirror's user is missing.
func (s *Service) addSizesAndPermissions(ctx context.Context, source *source, m *metadata.Mirror, found sourceListing,
	plan *kctlmsg.MirrorPlan,
) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	var warnings, toFreeze, unfreezable []kctlmsg.MirrorNote
	var checks sync.WaitGroup
	checks.Go(func() { warnings = s.previewWarnings(ctx, source, m, found) })
	checks.Go(func() { toFreeze, unfreezable = source.previewFreeze(ctx, m, found.topics) })
	checks.Go(func() { plan.Missing = mirror.FindMissingResources(s.observe(ctx, source, m, found, nil)) })
	starts := source.offsets(ctx, found.topics, earliest, readUncommitted)
	ends := source.offsets(ctx, found.topics, latest, readUncommitted)
	var sizes map[mirror.TopicPartition]int64
	if versions, _ := sourcecluster.ReadAPIVersions(ctx, source.client); versions.Supports(kmsg.DescribeLogDirs) { // else they are unknown
		sizes = source.partitionSizes(ctx)
	}
	var names []string
	unread := 0
	var missing []kctlmsg.MirrorNote
	for _, t := range found.topics {
		planned := kctlmsg.MirrorPlanTopic{Name: t.Name, Partitions: len(t.Epochs), Records: -1, Bytes: -1}
		start, hasStart := sumOverPartitions(starts, t)
		if end, hasEnd := sumOverPartitions(ends, t); hasStart && hasEnd {
			planned.Records = end - start
		}
		if size, ok := sumOverPartitions(sizes, t); ok && !isTiered(t) {
			planned.Bytes = size
		}
		if slices.Contains([]string{needsDescribe, needsRead, needsDescribeConfigs, needsReadAndConfigs}, t.Problem) {
			missing = append(missing, kctlmsg.MirrorNote{Topic: t.Name, Text: "topic " + t.Name + ": " + t.Problem})
		}
		if t.Settings == nil && t.Problem == "" {
			unread++
		}
		plan.Topics, names = append(plan.Topics, planned), append(names, t.Name)
	}
	extras, err := s.o.MetaSync.Preview(ctx, source.client, m.Settings, names)
	plan.MirrorMetadata = extras
	if err != nil {
		text := "groups, ACLs and quotas were not counted: " + err.Error()
		plan.Skipped = append(plan.Skipped, kctlmsg.MirrorNote{Text: text})
	}
	if unread > 0 {
		plan.Skipped = append(plan.Skipped, kctlmsg.MirrorNote{Text: fmt.Sprintf(
			"timed out reading the settings of %d topics; the mirror will add those topics shortly", unread)})
	}
	checks.Wait()
	plan.MissingPermissions = slices.Concat(missing, plan.MissingPermissions, toFreeze)
	plan.Skipped = slices.Concat(warnings, unfreezable, tieredNotes(found.topics, sizes), plan.Skipped,
		unmatchedPatternNotes(m.Settings[mirror.TopicsInclude], names))
}

// sumOverPartitions adds up the values of a topic's partitions. ok is false if a partition has no
// value.
func sumOverPartitions(values map[mirror.TopicPartition]int64, t mirror.SourceTopic) (sum int64, ok bool) {
	for i := range t.Epochs {
		n, ok := values[mirror.TopicPartition{Topic: t.Name, Partition: int32(i)}]
		if !ok {
			return 0, false
		}
		sum += n
	}
	return sum, len(t.Epochs) > 0
}

// unmatchedPatternNotes returns a note for each pattern in include that matches none of the topics.
// The source hides a topic from a user without Describe, so a missing permission looks like a
// misspelt name.
func unmatchedPatternNotes(include string, topics []string) (notes []kctlmsg.MirrorNote) {
	for _, p := range mirror.UnmatchedPatterns(mirror.SplitPatterns(cmp.Or(include, ".*")), topics) {
		notes = append(notes, kctlmsg.MirrorNote{Text: fmt.Sprintf(
			"%q matches no topic: the topic does not exist on the source, is excluded, or the mirror's user does not "+
				"have Describe on it", p)})
	}
	return notes
}

func addDifferences(plan *kctlmsg.MirrorPlan, d mirror.TopicDiff) {
	reasons := map[string]string{}
	for _, r := range d.Rejected {
		reasons[r.Topic] = r.Text
	}
	for i := range plan.Topics {
		t := &plan.Topics[i]
		_, t.Adopted = slices.BinarySearch(d.Adopted, t.Name)
		t.RejectReason = reasons[t.Name]
	}
	plan.Skipped = slices.Concat(d.Skipped, plan.Skipped)
}

// errorFromNotes returns an error with the text of the first note and the number of the others, or
// nil if there are no notes.
func errorFromNotes(notes []kctlmsg.MirrorNote) error {
	switch len(notes) {
	case 0:
		return nil
	case 1:
		return rejected("%s", notes[0].Text)
	}
	return rejected("%s (and %d more topics)", notes[0].Text, len(notes)-1)
}
