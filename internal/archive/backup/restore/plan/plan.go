package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// IngestState returns the metadata.Ingest state of a partition that is being restored. In that state,
// retention and compaction remove nothing.
func IngestState(phase metadata.IngestPhase) metadata.Ingest {
	return metadata.Ingest{Phase: phase, Owner: "a restore", HoldRetention: true}
}

// Input is all that a plan depends on.
type Input struct {
	View    controller.View
	Request kctlmsg.RestoreRequest
	Source  SourceBackups
	Headers []archive.BackupHeader // the headers of the backups near the chosen one, oldest first
	// EarlierTopicBackup is an older backup that has a different topic with the requested name,
	// such as one that was deleted and recreated. It is nil if none was found.
	EarlierTopicBackup *archive.BackupHeader
	// Newest is the metadata of the newest backup in the store. Clients may have seen its leader
	// epochs, so the restored topics get higher ones.
	Newest *metadata.Image
	// Generation is the highest ownership generation in the store's backups, and OwnerGeneration is
	// that of its owner object.
	Generation, OwnerGeneration uint32
	NewestMillis                int64                      // the time of the newest object that is known
	LaterUploads                archive.UploadsAfterBackup // set only if IsTakeoverOfNewestState is true, or with Skipped
	Lineage                     archive.GenerationLineage  // the lineage of the store's owner
	// SkipsAbandoned indicates that later backups of the same generation are abandoned.
	SkipsAbandoned bool
	// Skipped is the error of a newer backup that matched the request, but cannot be read.
	Skipped  error
	Warnings []metadata.RestoreNote // from the reading of the store
	// DataObjectBytes is karst.store.piece.bytes, or 0 if this cluster will not upload during the restore.
	DataObjectBytes int64
	HasStore        bool // this cluster has its own object store
	NowMillis       int64
	NewRandomInputs func() controller.TopicRandomness
}

// Plan has the metadata command that begins a restore, and a description of the restore for the
// user.
type Plan struct {
	Begin metadata.AlterRestore
	kctlmsg.RestorePlan
}

// planner builds the one metadata command that begins a restore.
//
// That command contains all others: those that create the topics, and for a whole cluster those
// that add settings and users. They take effect atomically, so a crash cannot leave half of the
// topics created. The planner applies each command to its own copy of the metadata, in View. Later
// decisions then see the effect of earlier ones, such as restored defaults, and a command that
// would be rejected fails the plan, also in a dry run.
type planner struct {
	Input
	Plan
	ageMillis   int64
	adoptions   []metadata.ImportedArchivePointer
	laterTopics map[uuid.UUID]int // see countLaterPartitions
	// fewerReplicas counts the topics that had more replicas than this cluster has brokers.
	fewerReplicas int
	weaker        []string // the settings that warnAboutWeakerDefaults has reported
}

func newPlanner(in Input) *planner {
	p, q := &planner{Input: in}, in.Request
	r := &p.Begin.Restore
	*r = metadata.Restore{
		ID: q.ID, RestoreSource: in.Source.ToRestoreSource(q.From), WholeCluster: q.Topic == "", SkipUnreadable: q.Partial,
		StartedMillis: in.NowMillis,
	}
	if last := metadata.RestoreOf(in.View.Image); last != nil {
		r.Version, r.GroupsMillis = last.Version, last.GroupsMillis
	}
	return p
}

// Make plans a restore. The request must have passed ValidateRequest. If it names a topic,
// in.Source must have that topic.
func Make(in Input) (Plan, error) {
	p := newPlanner(in)
	p.ageMillis = max(0, in.NowMillis-in.Source.MetadataBackup().TimeMillis)
	if IsTakeoverOfNewestState(in.Request) {
		p.laterTopics = countLaterPartitions(in.LaterUploads)
	}
	q, r := in.Request, &p.Begin.Restore
	if in.Source.Base == nil {
		p.ageMillis = max(0, in.NowMillis-q.AtMs)
	}
	for _, w := range in.Warnings {
		p.warnf(w.Topic, "%s", w.Text)
	}
	var err error
	if r.WholeCluster {
		err = p.planWholeCluster()
	} else {
		err = p.planSingleTopic()
	}
	if err != nil {
		return Plan{}, err
	}
	if h, ok := skippedPartial(in.Headers, in.Source.NewestBackup().Name, q); ok {
		p.warnf("", "A newer backup, taken at %s, was skipped because it is partial. To restore that backup instead, "+
			"add --partial.",
			humanize.Timestamp(h.TimeMillis))
	}
	p.warnAboutFewerReplicas()
	if p.ageMillis >= time.Second.Milliseconds() {
		// The note omits the value, because users read it in a dry run, and the age grows until the
		// restore starts.
		p.notef("", "The backup's age is added to retention.ms, so that restored records do not expire immediately.")
	}
	if q.Exact {
		p.notef("", "The restore of each partition stops at the first batch with a timestamp after %s, so a "+
			"transaction may be incomplete.", humanize.Timestamp(q.AtMs))
	}
	return p.Plan, nil
}

func (p *planner) warnAboutFewerReplicas() {
	if p.fewerReplicas > 0 {
		p.warnf("", "This cluster has too few brokers, so the replication factor is reduced for %d of the restored "+
			"topics.", p.fewerReplicas)
	}
}

// ToRestoreSource returns the names of the backups and the URL of their store, as the metadata
// records them for a restore.
func (s SourceBackups) ToRestoreSource(from string) metadata.RestoreSource {
	names := metadata.RestoreSource{From: from}
	if s.Base != nil {
		names.Backup = archive.FormatObjectName(s.Base.Name)
	}
	if s.Next != nil {
		names.NextBackup, names.UntilMillis = archive.FormatObjectName(s.Next.Name), s.UntilMillis
	}
	return names
}

func (p *planner) addCommands(cs ...metadata.Command) (err error) {
	for _, c := range cs {
		if p.View.Image, _, err = p.View.Image.Apply(p.View.Image.Index(), c); err != nil {
			return err
		}
		p.Begin.With = append(p.Begin.With, c)
	}
	return nil
}

func (p *planner) notef(topic, format string, args ...any) {
	p.Notes = append(p.Notes, kctlmsg.Note{Topic: topic, Text: fmt.Sprintf(format, args...)})
}

// warnf is like notef, for something that will be missing from the restored data. The warning is
// also saved in the metadata, so the restore's status shows it.
func (p *planner) warnf(topic, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	p.Notes = append(p.Notes, kctlmsg.Note{Topic: topic, Text: text})
	AddNote(&p.Begin.Restore, topic, text)
}

// maxNotes bounds the notes of a restore that are saved in the metadata.
const maxNotes = 100

// AddNote adds a note to r, unless r has it already. r must be a copy, because the restore in a
// metadata image is shared.
func AddNote(r *metadata.Restore, topic, text string) {
	if slices.Contains(r.Notes, metadata.RestoreNote{Topic: topic, Text: text}) {
		return
	}
	if len(r.Notes) == maxNotes {
		topic, text = "", "Further notes are left out."
	}
	if len(r.Notes) <= maxNotes {
		r.Notes = append(slices.Clip(r.Notes), metadata.RestoreNote{Topic: topic, Text: text})
	}
}

func (p *planner) planSingleTopic() error {
	q := p.Request
	t, _ := p.Source.Topic(q.Topic)
	name := cmp.Or(q.As, q.Topic)
	if there, exists := p.View.Image.Topic(name); exists {
		return fmt.Errorf("%w %s", &metadata.TopicExistsError{Name: name},
			cmp.Or(alreadyRestoredHint(p.View.Image, there), "Use --as to restore it under an unused name."))
	}
	if !t.IsBackedUp() && !q.Partial {
		return archive.Rejectedf("topic %s was tiered but not backed up, so its newest records are missing; add "+
			"--partial to accept that", q.Topic)
	}
	if h := p.EarlierTopicBackup; h != nil {
		flags := "--point " + archive.FormatObjectName(h.Name)
		if h.Partial {
			flags += " --partial"
		}
		p.warnf(name, "Topic %s was deleted after the backup taken at %s, and was then re-created or restored. This "+
			"restore uses a later backup, which contains the new topic. To restore the topic as it was before the "+
			"deletion, use %s and omit --at.",
			q.Topic, humanize.Timestamp(h.TimeMillis), flags)
	}
	if groups, ok := p.Source.Topic(metadata.OffsetsTopic); ok && !groups.HasArchive() {
		p.warnf("", noGroups)
	}
	p.warnAboutOtherRegistry(t)
	return p.topic(t, name)
}

const noGroups = "Group offsets are not restored, because they are not in the backup. Backups include them only if " +
	"karst.backup=true is the broker default."

func (p *planner) planWholeCluster() error {
	from, here := p.Source.MetadataBackup().Image, p.View.Image
	if err := cmp.Or(checkEmpty(here), p.checkLastOwner()); err != nil {
		return err
	}
	if err := p.addCommands(clusterSettings(from, here, p.HasStore)...); err != nil {
		return err
	}
	if err := p.addSecurity(from.Security(), here.Security()); err != nil {
		return err
	}
	p.warnAboutSecrets()
	for m := range metadata.MirrorsOf(from).All() {
		p.warnf("", "Mirror %q is not restored. Its topics are restored as regular topics and are no longer mirrored.",
			m.Name)
	}
	for _, name := range p.Source.topicNames() {
		if err := p.planClusterTopic(name); err != nil {
			return fmt.Errorf("topic %s: %w", name, err)
		}
	}
	if err := p.planLaterTopics(); err != nil {
		return err
	}
	claim := metadata.ArchivesOf(here).Ownership()
	if !p.Request.TakeOver {
		if p.Request.From == "" && claim.State != metadata.OwnershipHeld {
			p.warnf("", "Without --take-over, this cluster does not own its object store, so it cannot create "+
				"backups or upload to tiered storage. You cannot add --take-over after the restore has finished.")
		}
		return nil
	}
	if defaults, _ := config.ParseTopic(p.View.ConfigLayers()); !defaults.Archive.Backup &&
		p.Source.MetadataBackup().Defaults["karst.backup"] == "true" {
		p.warnf("", "The old cluster had karst.backup=true as the broker default, but this cluster does not. Topics "+
			"that relied on that default are not backed up until you set it on the brokers.")
	}
	if !IsTakeoverOfNewestState(p.Request) && len(p.adoptions) > 0 {
		p.notef("", "Data uploaded after this backup is not restored, and its offsets will be reused.")
	}
	// The cluster's ownership of the store starts as pending. The controller confirms the ownership
	// after it has written the store's owner object.
	generation := max(p.Generation, p.OwnerGeneration, claim.Generation) + 1
	for _, used := range p.LaterUploads.Generations {
		generation = max(generation, used+1)
	}
	p.Begin.Restore.Generation = generation
	return p.addCommands(
		metadata.SetStoreOwnership{Previous: claim, Next: metadata.StoreOwnership{State: metadata.OwnershipPending, Generation: generation}},
		metadata.AdoptArchives{Generation: generation, Entries: p.adoptions})
}

func checkEmpty(im *metadata.Image) error {
	for t := range im.Topics() {
		if !metadata.IsKarstInternal(t.Name) {
			return archive.Rejectedf("a whole-cluster restore requires a cluster without topics, but this cluster has "+
				"topics such as %s. %s", t.Name, cmp.Or(alreadyRestoredHint(im, t),
				"If clients created the topics, stop the clients and delete the topics. Alternatively, restore "+
					"individual topics with --topic."))
		}
	}
	return nil
}

// alreadyRestoredHint returns a hint if the last restore has created the topic t, and otherwise "".
// The hint is for a user who repeats the command of a restore that has finished meanwhile.
func alreadyRestoredHint(im *metadata.Image, t *metadata.Topic) string {
	r := metadata.RestoreOf(im)
	if r == nil || !slices.ContainsFunc(r.Topics, func(made metadata.RestoredTopic) bool { return made.ID == t.ID }) {
		return ""
	}
	return fmt.Sprintf("The topic was created by the last restore, which finished at %s.", humanize.Timestamp(r.EndedMillis))
}

func (p *planner) planClusterTopic(name string) error {
	t, ok := p.Source.Topic(name)
	switch {
	case !ok:
		p.warnf(name, "Topic %s is skipped, because an earlier restore of it had not finished when the backup was "+
			"taken.", name)
		return nil
	case name == metadata.OffsetsTopic && !t.HasArchive():
		p.warnf("", noGroups)
		return nil
	case metadata.IsKarstInternal(name) && !t.HasArchive():
		return nil
	}
	if old, exists := p.View.Image.Topic(name); exists { // only an internal topic can exist already
		if err := p.addCommands(metadata.DeleteTopic{ID: old.ID}); err != nil {
			return err
		}
	}
	return p.topic(p.withLaterPartitions(t), name)
}

// topic adds the command that creates a topic.
func (p *planner) topic(t BackupTopic, name string) error {
	create, err := p.createTopicCommand(t, name)
	if err != nil {
		return err
	}
	settings := p.reconcileSettings(name, create.Configs)
	if p.enableTieringForLaterUploads(t, create.Configs, settings) {
		settings = p.reconcileSettings(name, create.Configs)
	}
	shown := kctlmsg.RestoredTopic{Name: name, Partitions: len(t.Partitions), Replicas: len(create.Partitions[0])}
	adopted := make([]metadata.ArchivePointer, len(t.Partitions))
	if p.Request.TakeOver && create.ID == t.ID {
		adopted = p.adoptedPointers(t, settings.Archive)
	}
	create.LeaderEpoch = p.firstEpoch(t, name, adopted)
	p.warnAboutWeakerDefaults(t, create)
	p.extendRetention(t, create, settings, adopted)
	for i, pointer := range adopted {
		part := p.Source.RangesOf(t.ID, int32(i))
		bytes, copied := part.RemainingBytes(0), part.RemainingBytes(0)
		if pointer.Exists() {
			p.adoptions = append(p.adoptions, metadata.ImportedArchivePointer{PartitionID: part.ID, Pointer: pointer})
			if pointer.End > part.Base.End {
				bytes, copied = pointer.Bytes, pointer.Bytes
			}
			if settings.Archive.Tiered {
				copied = part.RemainingBytes(pointer.End)
			}
		}
		shown.Bytes, shown.CopyBytes = shown.Bytes+bytes, shown.CopyBytes+copied
		if window := MaxBytesAwaitingUpload(&settings, p.DataObjectBytes); window > 0 {
			shown.TieredBytes += max(0, copied-window)
		}
		p.warnAboutPartition(t, name, part, max(part.Base.End, pointer.End))
	}
	switch {
	case t.IsBackedUp():
	case t.Backup.Deletion && !IsTakeoverOfNewestState(p.Request):
		p.warnf(name, "Topic %s is restored with only the records that had been uploaded to the object store by %s.",
			name, humanize.Timestamp(t.Backup.TimeMillis))
	case IsTakeoverOfNewestState(p.Request):
		p.warnf(name, "Topic %s was not backed up. Only records that had been uploaded to the object store are "+
			"restored, so the topic may be empty.", name)
	default:
		p.warnf(name, "Topic %s was not backed up. Only records that had been uploaded to the object store by %s are "+
			"restored, so the topic may be empty.",
			name, humanize.Timestamp(t.Backup.TimeMillis))
	}
	p.Topics = append(p.Topics, shown)
	p.Begin.Restore.Topics = append(p.Begin.Restore.Topics,
		metadata.RestoredTopic{Name: name, ID: create.ID, Source: t.ID, Bytes: shown.CopyBytes})
	return p.addCommands(create)
}

// MaxBytesAwaitingUpload returns how many bytes of a partition a restore lets accumulate on a disk
// before it waits for their upload. It is 0 for a topic that stays on the disks.
func MaxBytesAwaitingUpload(c *config.TopicConfig, dataObjectBytes int64) int64 {
	if policy := (archive.UploadPolicy{TopicArchive: c.Archive}); !policy.Tiered || !policy.UploadsEnabled() {
		return 0
	}
	return min(dataObjectBytes, 8*int64(c.Segment.Bytes)) // small segments suggest small disks
}

func (p *planner) warnAboutPartition(t BackupTopic, name string, part PartitionRanges, end int64) {
	if later := p.LaterUploads.Partitions[part.ID].ExtendedPointer; p.Skipped != nil && later.End > end {
		gap := OffsetGap{Start: end, End: later.End, Cause: p.Skipped}
		RecordLostOffsets(&p.Begin.Restore, name, part.ID.Partition, GapWithTxnMarkers{OffsetGap: gap})
	}
	if c, _ := t.Backup.PartitionRange(part.ID); c.Lagging {
		p.warnf(name, "Partition %s-%d was not fully backed up, so its records from offset %d onward are missing.",
			name, part.ID.Partition, end)
	}
	if !p.Request.Exact || p.Source.Base == nil {
		return
	}
	then := humanize.Timestamp(p.Source.Base.TimeMillis)
	switch next, later := p.Source.NewestBackup().PartitionRange(part.ID); {
	case part.HasGap && later && next.Start < next.End:
		p.warnf(name, "Partition %s-%d is restored only to its state at %s, because offsets %v were deleted before "+
			"the next backup was taken. That backup contains the records after those offsets. To restore it, use "+
			"--point %s instead of --at and --exact.", name, part.ID.Partition, then,
			archive.OffsetRange{Start: part.Base.End, End: next.Start}, archive.FormatObjectName(p.Source.NewestBackup().Name))
	case part.HasGap || !later || p.Source.Next == nil:
		p.warnf(name, "Partition %s-%d is restored only to its state at %s, because any later records were deleted "+
			"before the next backup was taken.",
			name, part.ID.Partition, then)
	}
}

// createTopicCommand returns the command that creates a topic of a backup. Topics keep their ids only
// in the restore of a whole cluster. An internal topic gets a new id even then, because the topic that
// it replaces may have the old id.
func (p *planner) createTopicCommand(t BackupTopic, name string) (metadata.CreateTopic, error) {
	first := &t.Partitions[0]
	c, err := p.placeTopic(name, len(t.Partitions), len(first.Replicas)-len(first.Adding),
		t.restoredSettings(p.View.ConfigLayers(), p.HasStore, p.ageMillis))
	if err != nil {
		return c, err
	}
	if p.Begin.Restore.WholeCluster && !metadata.IsKarstInternal(name) {
		c.ID = t.ID
	}
	p.setRegistryOwnership(t, name, c.Configs)
	c.Ingest = new(IngestState(metadata.IngestPhaseRunning))
	return c, nil
}

// placeTopic returns the command that creates a restored topic, with its replicas assigned to brokers.
func (p *planner) placeTopic(name string, partitions, replicas int, settings map[string]string,
) (metadata.CreateTopic, error) {
	factor := min(replicas, len(p.View.Image.Brokers()))
	if factor < replicas && !metadata.IsKarstInternal(name) { // internal topics gain replicas as brokers join
		p.fewerReplicas++
	}
	topic := controller.NewTopic{
		Name: name, ReplicationFactor: int16(factor),
		Partitions: int32(min(partitions, controller.MaxPartitionsPerRequest)),
	}
	const minISR = "min.insync.replicas" // the placement depends on it
	if value, ok := settings[minISR]; ok {
		topic.Configs = []controller.ConfigValue{{Name: minISR, Value: &value}}
	}
	c, err := p.View.CreateTopic(topic, p.NewRandomInputs())
	if err != nil {
		return c, err
	}
	for i := 0; len(c.Partitions) < partitions; i++ {
		c.Partitions = append(c.Partitions, c.Partitions[i])
	}
	defaults := c.Configs
	c.Configs = map[string]string{}
	maps.Copy(c.Configs, defaults)
	maps.Copy(c.Configs, settings)
	return c, nil
}

// RestoredTopics lists the topics of a restore that has begun.
func (s SourceBackups) RestoredTopics(r *metadata.Restore, im *metadata.Image) (topics []kctlmsg.RestoredTopic) {
	for _, restored := range r.Topics {
		t, ok := im.TopicByID(restored.ID)
		if !ok {
			continue
		}
		shown := kctlmsg.RestoredTopic{
			Name: t.Name, Partitions: len(t.Partitions), Replicas: len(t.Partitions[0].Replicas), CopyBytes: restored.Bytes,
		}
		for i := range t.Partitions {
			shown.Bytes += s.RangesOf(restored.Source, int32(i)).RemainingBytes(0)
		}
		topics = append(topics, shown)
	}
	return topics
}
