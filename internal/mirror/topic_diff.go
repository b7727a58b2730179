package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The controller polls the source for its topics, and proposes only the differences: new topics,
// new partitions and changed settings. Each poll compares the whole state and keeps no state of its
// own, so the next poll makes up for a lost proposal, and a new controller needs nothing from the
// previous one. A poll never deletes a topic, because the mirror topic may be the last copy of its
// records. If a topic no longer exists at the source, or has a different id there, the local
// leaders of its partitions detect that and mark the partitions as failed.

// SourceTopic is a topic as the source describes it.
type SourceTopic struct {
	Name   string
	ID     uuid.UUID // zero if the source has no topic ids
	Epochs []int32   // the leader epoch of each partition; -1: unknown
	// Settings is nil if the topic's settings have not been read. The topic is then checked for
	// conflicts with local topics, but not created yet.
	Settings map[string]SourceSetting
	// Problem explains why the topic's partitions or settings are unknown. Such a topic is not
	// created, because it would get this cluster's default retention.
	Problem string
	// Starts has the log start of each partition. Only a topic that is to be adopted needs it.
	Starts []int64
	// These indicate that the mirror's user does not have the Read or the AlterConfigs permission.
	// They are set only if permissions were requested.
	ReadDenied, AlterConfigsDenied bool
	AlterConfigsAllowed            bool // the source confirms the AlterConfigs permission
}

// FindTopic finds a topic in a list that is sorted by name.
func FindTopic(topics []SourceTopic, name string) (*SourceTopic, bool) {
	i, ok := slices.BinarySearchFunc(topics, name, func(t SourceTopic, name string) int {
		return strings.Compare(t.Name, name)
	})
	if !ok {
		return nil, false
	}
	return &topics[i], true
}

// SourceSnapshot is one snapshot of the source's topics, together with the local state to compare
// them with.
type SourceSnapshot struct {
	View         controller.View
	Mirror       *metadata.Mirror
	Settings     Settings
	Source       []SourceTopic // sorted by name
	Now          time.Time
	Delay        time.Duration // karst.mirror.delete.delay.ms
	RandomInputs func() controller.TopicRandomness
	Origins      Origins // what the source has copied from this cluster
	// Adopt allows an existing local topic to become a mirror topic. Only a user's request sets it.
	// Otherwise two mirrors in opposite directions could make each other's active topics read-only.
	Adopt bool
	// Replaced has, by name, the topics that `kctl mirror recover` has just deleted. The new mirror
	// topics keep the local overrides of the old ones.
	Replaced map[string]LocalOverrides
}

// LocalOverrides holds the properties of a mirror topic that this cluster determines, rather than
// the source.
type LocalOverrides struct {
	Replicas int16
	Settings map[string]string
}

// TopicDiff is the result of comparing the source's topics with the local ones.
type TopicDiff struct {
	Change metadata.AlterMirror
	// HasMore indicates that Change creates the maximum number of partitions for one command, and
	// that more are missing. The caller applies Change and then calls DiffTopics again.
	HasMore bool
	// Rejected has a note for each selected topic that cannot be mirrored. Its Text contains only
	// the reason.
	Rejected []kctlmsg.MirrorNote
	Skipped  []kctlmsg.MirrorNote // the topic settings that are not copied, and why
	Adopted  []string
}

// OwnerName returns the text that identifies a mirror as the owner of its partitions, for example
// in the error with which a produce request is rejected.
func OwnerName(mirror string) string { return fmt.Sprintf("mirror %q", mirror) }

// ownedBy reports whether a local topic is a mirror topic of the named mirror. A matching topic id
// is not sufficient: after the topic was deleted, another mirror may have created one with the same
// id.
func ownedBy(t *metadata.Topic, mirror string) bool {
	c := metadata.IngestOf(t)
	return c != nil && c.Owner == OwnerName(mirror)
}

// SelectsTopic reports whether the mirror's filters choose a topic of the source for copying.
func (s Settings) SelectsTopic(topic string) bool {
	return s.Topics.Match(topic) && !metadata.IsInternal(topic)
}

// DiffTopics returns the change that makes the mirror's topics match the source's.
func (p SourceSnapshot) DiffTopics() TopicDiff {
	d := differ{SourceSnapshot: p, partitionsLeft: controller.MaxPartitionsPerRequest, weaker: weakerTopics{}}
	d.Change, d.own = p.Mirror.NewAlterCommand(), OriginsOf(p.View.Image, p.Mirror.SourceID)
	for i := range p.Source {
		s := &p.Source[i]
		old, known := p.Mirror.Topic(s.Name)
		if known && old.State.MirroringEnded() {
			continue
		}
		if known {
			if t, exists := p.View.Image.TopicByID(old.ID); exists && ownedBy(t, p.Mirror.Name) {
				d.syncTopic(s, *old, t)
				continue
			}
		}
		if p.Settings.SelectsTopic(s.Name) && (!known || old.State.IsFetching()) && p.Mirror.State.IsFetching() {
			if err := d.addTopic(s, old); err != nil {
				d.Rejected = append(d.Rejected, kctlmsg.MirrorNote{Topic: s.Name, Text: err.Error()})
			}
		}
	}
	if p.Mirror.State.IsFetching() {
		d.adoptDeleted()
		d.warnOfRestoredTopics()
	}
	d.dropDeleted()
	d.Skipped = append(d.Skipped, d.weaker.notes()...)
	slices.Sort(d.Adopted)
	return d.TopicDiff
}

// differ builds the TopicDiff of one SourceSnapshot.
type differ struct {
	SourceSnapshot
	TopicDiff
	partitionsLeft int     // how many more partitions the change may create
	own            Origins // what this cluster has copied from the source
	weaker         weakerTopics
}

// addTopic creates a mirror topic, or adopts the local topic with the same name. If the mirror had
// such a topic and it was deleted locally, deleted is the mirror's entry for it. Otherwise deleted
// is nil.
func (d *differ) addTopic(s *SourceTopic, deleted *metadata.MirrorTopic) error {
	mt := metadata.MirrorTopic{Name: s.Name, SourceID: s.ID, State: d.Mirror.State}
	if deleted != nil {
		mt.Frozen, mt.UnfreezeTo = deleted.Frozen, deleted.UnfreezeTo
	}
	if mt.State == metadata.MirrorStateStopping { // the new topic joins the cutover of the whole mirror
		for other := range d.Mirror.Topics() {
			if other.DeadlineMillis > mt.DeadlineMillis {
				mt.DeadlineMillis, mt.Freeze = other.DeadlineMillis, other.Freeze
			}
		}
	}
	if s.Problem != "" {
		return errors.New(s.Problem)
	}
	if t, exists := d.View.Image.Topic(s.Name); exists {
		return d.adopt(s, mt, t)
	}
	if other, taken := d.View.Image.TopicByID(s.ID); taken {
		return fmt.Errorf("the source topic's ID is already used by topic %s in this cluster", other.Name)
	}
	if s.Settings == nil {
		return nil
	}
	chosen, local := d.Replaced[s.Name], d.View.ConfigLayers()
	local.Topic = initialSettings(chosen.Settings)
	want, skipped := wantedSettings(s.Settings, d.Settings, local)
	skipped = append(skipped, dropConflicts(want, local)...)
	maps.Copy(local.Topic, want)
	topic := controller.NewTopic{
		Name: s.Name, ReplicationFactor: cmp.Or(chosen.Replicas, controller.UseDefault),
		Partitions: int32(min(len(s.Epochs), controller.MaxPartitionsPerRequest)),
	}
	for name, value := range local.Topic {
		topic.Configs = append(topic.Configs, controller.ConfigValue{Name: name, Value: &value})
	}
	create, err := d.View.CreateTopic(topic, d.RandomInputs())
	if err != nil {
		return err
	}
	maps.Copy(create.Configs, local.Topic) // including each value's config.ValueOrigin
	local.Topic, local.DefaultMinISR = create.Configs, metadata.DefaultMinISR(len(create.Partitions[0]))
	d.noteSettings(s, local, skipped)
	if !d.reservePartitions(len(create.Partitions)) {
		return nil
	}
	d.HasMore = d.HasMore || len(create.Partitions) < len(s.Epochs)
	if !s.ID.IsZero() {
		create.ID = s.ID
	}
	mt.ID = create.ID
	create.Ingest, create.LeaderEpoch = new(ingestState(d.Mirror.Name, &mt, 0)), s.highestLeaderEpoch()+metadata.IngestEpochHeadroom
	d.Change.With, d.Change.Put = append(d.Change.With, create), append(d.Change.Put, mt)
	return nil
}

// dropDeleted removes the entries of topics that were deleted in both clusters. Their lag would
// otherwise remain unknown indefinitely.
func (d *differ) dropDeleted() {
	for mt := range d.Mirror.Topics() {
		_, here := d.View.Image.TopicByID(mt.ID)
		_, atSource := FindTopic(d.Source, mt.Name)
		if mt.State == metadata.MirrorStateMirroring && !here && !atSource {
			d.Change.Drop = append(d.Change.Drop, mt.Name)
		}
	}
}

// syncTopic adds the missing partitions to a mirror topic, and updates its settings.
func (d *differ) syncTopic(s *SourceTopic, mt metadata.MirrorTopic, t *metadata.Topic) {
	if !mt.State.IsFetching() || s.IsRecreationOf(&mt) {
		return
	}
	if s.Problem != "" {
		d.Rejected = append(d.Rejected, kctlmsg.MirrorNote{Topic: s.Name, Text: s.Problem})
		return
	}
	d.syncPartitions(s, mt, t)
	if s.Settings != nil && d.syncSettings(s, &mt, nil) {
		d.Change.Put = append(d.Change.Put, mt)
	}
}

func (d *differ) syncPartitions(s *SourceTopic, mt metadata.MirrorTopic, t *metadata.Topic) {
	if err := d.addPartitions(s, &mt, t); err != nil {
		d.Rejected = append(d.Rejected, kctlmsg.MirrorNote{Topic: s.Name, Text: err.Error()})
	}
}

// syncSettings carries out planSettings, and reports whether that has changed mt.
func (d *differ) syncSettings(s *SourceTopic, mt *metadata.MirrorTopic, a *adoption) (changed bool) {
	plan := d.planSettings(s.Settings, mt, a)
	d.noteSettings(s, plan.after, plan.skipped)
	d.Change.With = append(d.Change.With, settingsChange(d.View.Image, s.Name, plan.after.Topic)...)
	changed = !slices.Equal(plan.pending, mt.Pending) || !slices.Equal(plan.declined, mt.Adopted.Declined)
	mt.Pending, mt.Adopted.Declined = plan.pending, plan.declined
	return changed
}

func topicResource(name string) metadata.Resource {
	return metadata.Resource{Type: metadata.ResourceTopic, Name: name}
}

func (d *differ) addPartitions(s *SourceTopic, mt *metadata.MirrorTopic, t *metadata.Topic) error {
	missing := len(s.Epochs) - len(t.Partitions)
	added := min(missing, controller.MaxPartitionsPerRequest)
	if missing <= 0 || !d.reservePartitions(added) {
		return nil
	}
	more := controller.NewPartitions{Name: t.Name, Count: int32(len(t.Partitions) + added)}
	create, err := d.View.CreatePartitions(more, d.RandomInputs())
	if err != nil {
		return fmt.Errorf("cannot create the topic's new partitions: %w", err)
	}
	create.Ingest = new(ingestState(d.Mirror.Name, mt, int32(len(t.Partitions))))
	d.Change.With, d.HasMore = append(d.Change.With, create), d.HasMore || added < missing
	return nil
}

func (d *differ) reservePartitions(partitions int) bool {
	if partitions > d.partitionsLeft {
		d.HasMore = true
		return false
	}
	d.partitionsLeft -= partitions
	return true
}

// noteSettings reports the source's values that a mirror topic does not get. local has the values
// that it uses instead.
func (d *differ) noteSettings(s *SourceTopic, local config.Layers, skipped []string) {
	for _, reason := range skipped {
		d.Skipped = append(d.Skipped, kctlmsg.MirrorNote{Topic: s.Name, Text: "topic " + s.Name + ": " + reason})
	}
	d.weaker.add(s, d.Settings.Properties, local)
}

// IsRecreationOf reports whether the source's topic was deleted and created again since t was
// copied from it, as far as topic ids show that.
func (s *SourceTopic) IsRecreationOf(t *metadata.MirrorTopic) bool {
	return !s.ID.IsZero() && !t.SourceID.IsZero() && s.ID != t.SourceID
}

// highestLeaderEpoch returns the highest leader epoch among the topic's partitions, capped at the
// highest that can be copied.
func (s *SourceTopic) highestLeaderEpoch() (highest metadata.LeaderEpoch) {
	for _, e := range s.Epochs {
		highest = max(highest, min(metadata.LeaderEpoch(e), metadata.MaxSourceEpoch))
	}
	return highest
}

// ingestState returns the ingest state that a partition should have, given the mirror's entry for
// its topic. A failed partition may have the last copy of its records, so Hold suspends its
// retention and compaction.
func ingestState(mirror string, t *metadata.MirrorTopic, partition int32) metadata.Ingest {
	c := metadata.Ingest{Phase: metadata.IngestPhaseRunning, Owner: OwnerName(mirror), HoldRetention: t.Partition(partition).Cause != 0}
	if t.State == metadata.MirrorStateStopping {
		c.Phase = metadata.IngestPhaseDraining
	}
	return c
}

// ingestChanges returns the changes that give each partition of a topic its ingestState.
func ingestChanges(im *metadata.Image, mirror string, mt *metadata.MirrorTopic) (changes []metadata.IngestChange) {
	t, exists := im.TopicByID(mt.ID)
	if !exists || mt.State.MirroringEnded() {
		return nil
	}
	for i := range t.Partitions {
		have, want := t.Partitions[i].Ingest, ingestState(mirror, mt, int32(i))
		if have.AcceptsBatches() && have.Owner == want.Owner && (have.Phase != want.Phase || have.HoldRetention != want.HoldRetention) {
			changes = append(changes,
				metadata.IngestChange{TopicID: t.ID, Partition: int32(i), Step: metadata.IngestStepUpdate, Ingest: want})
		}
	}
	return changes
}

// SyncIngestState returns the change that updates the ingest state of all partitions. In practice,
// it suspends retention and compaction on the partitions that have failed.
func SyncIngestState(im *metadata.Image, m *metadata.Mirror) metadata.AlterMirror {
	var changes []metadata.IngestChange
	for t := range m.Topics() {
		changes = append(changes, ingestChanges(im, m.Name, t)...)
	}
	return withIngestChanges(m.NewAlterCommand(), changes)
}

// EditTopics returns the change that applies edit to the mirror's entries for some topics, and
// updates the ingest state of their partitions to match. edit receives a copy of each entry.
func EditTopics(im *metadata.Image, m *metadata.Mirror, topics []*metadata.MirrorTopic, edit func(*metadata.MirrorTopic),
) metadata.AlterMirror {
	c := m.NewAlterCommand()
	var changes []metadata.IngestChange
	for _, old := range topics {
		t := *old
		edit(&t)
		c.Put, changes = append(c.Put, t), append(changes, ingestChanges(im, m.Name, &t)...)
	}
	return withIngestChanges(c, changes)
}

func withIngestChanges(c metadata.AlterMirror, changes []metadata.IngestChange) metadata.AlterMirror {
	if len(changes) > 0 {
		c.With = append(c.With, metadata.AlterIngest{Changes: changes})
	}
	return c
}

func withState(c metadata.AlterMirror, m *metadata.Mirror, state metadata.MirrorState) metadata.AlterMirror {
	if m.State != state {
		head := m.MirrorHeader
		head.State, c.Header = state, &head
	}
	return c
}
