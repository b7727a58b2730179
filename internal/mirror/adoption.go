package mirror

import (
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// During a failback from a standby cluster, the mirror's topics already exist locally, and the
// mirror adopts them. Unlike with a new mirror topic, each side may have records that the other
// does not have, and neither side may lose them. An adopted topic therefore keeps its records below
// the source's log start offset, and keeps a retention that is longer than the source's. Older
// records that only the source has are fetched only by a recovery. If the topic was deleted at the
// source while that site was active, it is adopted in the failed state, so that it does not
// reappear unless the user decides so.

// adopt turns an existing local topic into a mirror topic. One of the two topics must previously
// have been mirrored from the other.
func (d *differ) adopt(s *SourceTopic, mt metadata.MirrorTopic, t *metadata.Topic) error {
	mirrorID, copied := d.mirrorTopicAtSource(t)
	switch now := metadata.IngestOf(t); {
	case now.SourceOwnsLog():
		return fmt.Errorf("%s is already copying a topic with this name", now.Owner)
	case t.ID == s.ID || copied && mirrorID == s.ID || d.wasMirroredFrom(t, s):
	case copied:
		mt.SourceID = mirrorID
		return d.adoptAsFailed(mt, t, "the topic was deleted and created again at the source")
	default:
		return nameTakenError(d.View, t.Name)
	}
	if len(t.Partitions) > len(s.Epochs) {
		return fmt.Errorf("the topic has %d partitions in this cluster but only %d on the source; first run `kctl "+
			"topic add-partitions %s --to %[1]d` against the source",
			len(t.Partitions), len(s.Epochs), humanize.ShellQuote(t.Name))
	}
	if err := d.mayAdopt(); err != nil || s.Settings == nil {
		return err
	}
	if len(s.Starts) < len(t.Partitions) {
		return errors.New("the source did not report its log start offsets; try again")
	}
	mt.Adopted = metadata.MirrorTopicAdoption{LogStarts: s.Starts[:len(t.Partitions)], DivergencePoints: d.forks(s, t)}
	d.syncSettings(s, &mt, d.adoptionOf(t))
	d.syncPartitions(s, d.beginIngest(mt, t, s.highestLeaderEpoch()), t)
	return nil
}

func (d *differ) mayAdopt() error {
	if !d.Adopt {
		return fmt.Errorf("the topic also exists in this cluster; run `kctl mirror resume %s` to turn it into a "+
			"read-only mirror topic",
			humanize.ShellQuote(d.Mirror.Name))
	}
	return nil
}

// beginIngest makes a local topic read-only, and returns the mirror's entry for it.
func (d *differ) beginIngest(mt metadata.MirrorTopic, t *metadata.Topic, source metadata.LeaderEpoch,
) metadata.MirrorTopic {
	mt.ID, mt.Adopted.Millis = t.ID, d.Now.UnixMilli()
	d.Change.With = append(d.Change.With, metadata.AlterIngest{Changes: []metadata.IngestChange{{
		TopicID: t.ID, Partition: metadata.AllPartitions, Step: metadata.IngestStepBegin,
		Ingest: ingestState(d.Mirror.Name, &mt, 0), SourceEpoch: source,
	}}})
	d.Adopted, d.Change.Put = append(d.Adopted, t.Name), append(d.Change.Put, mt)
	return mt
}

// mirrorTopicAtSource returns the current or former id of the source's mirror topic of t. It
// returns true only if the source reports that it has mirrored t and has since made its own topic
// writable.
func (d *differ) mirrorTopicAtSource(t *metadata.Topic) (uuid.UUID, bool) {
	o, ok := d.Origins.Topic(t.Name)
	id, err := uuid.Parse(o.ID)
	return id, ok && err == nil && !o.Running && o.SourceID == t.ID.String()
}

// wasMirroredFrom reports whether an earlier mirror copied the local topic from the source's topic.
// The two topics have different ids if an earlier release recovered the mirror topic after the
// source topic was recreated.
func (d *differ) wasMirroredFrom(t *metadata.Topic, s *SourceTopic) bool {
	o, _ := d.own.Topic(t.Name)
	return !s.ID.IsZero() && o.ID == t.ID.String() && o.SourceID == s.ID.String()
}

// adoptDeleted adopts the local topics that the source had mirrored and has since deleted.
func (d *differ) adoptDeleted() {
	for _, o := range d.Origins.Topics {
		t, exists := d.View.Image.Topic(o.Name)
		_, known := d.Mirror.Topic(o.Name)
		_, listed := FindTopic(d.Source, o.Name)
		if !o.Deleted || !exists || known || listed || !d.Settings.SelectsTopic(o.Name) || metadata.IngestOf(t).SourceOwnsLog() {
			continue
		}
		id, copied := d.mirrorTopicAtSource(t)
		if !copied {
			continue
		}
		mt := metadata.MirrorTopic{Name: t.Name, SourceID: id, State: d.Mirror.State}
		if err := d.adoptAsFailed(mt, t, "the topic was deleted at the source"); err != nil {
			d.Rejected = append(d.Rejected, kctlmsg.MirrorNote{Topic: t.Name, Text: err.Error()})
		}
	}
}

func (d *differ) adoptAsFailed(mt metadata.MirrorTopic, t *metadata.Topic, reason string) error {
	if err := d.mayAdopt(); err != nil {
		return fmt.Errorf("%s, and %w", reason, err)
	}
	for i := range t.Partitions {
		mt.Partitions = append(mt.Partitions,
			metadata.MirrorPartition{Partition: int32(i), Cause: metadata.MirrorFailureTopicGone, FromScratch: true, Reason: reason})
	}
	mt.Adopted.Checked = true
	d.beginIngest(mt, t, 0)
	d.Skipped = append(d.Skipped, kctlmsg.MirrorNote{Topic: t.Name, Text: fmt.Sprintf(
		"topic %s is read-only and FAILED in this cluster, because %s", t.Name, reason)})
	return nil
}

// UncheckedAdoptions lists the adopted topics whose logs have yet to be compared with the source's.
func UncheckedAdoptions(m *metadata.Mirror) []*metadata.MirrorTopic {
	return slices.DeleteFunc(slices.Collect(m.Topics()), func(t *metadata.MirrorTopic) bool {
		return t.Adopted.Millis == 0 || t.Adopted.Checked || !t.State.IsFetching()
	})
}

// MarkAdoptionsChecked returns the change that marks adopted topics as checked, and clears their
// stored forks, once all their partitions are known to match the source.
func (t TopicSelection) MarkAdoptionsChecked(progress ProgressMap) metadata.AlterMirror {
	checked := slices.DeleteFunc(UncheckedAdoptions(t.Mirror), func(mt *metadata.MirrorTopic) bool {
		local, exists := t.Image.TopicByID(mt.ID)
		for i := 0; exists && i < len(local.Partitions); i++ {
			p := progress[TopicPartition{mt.Name, int32(i)}]
			if !p.Verified || hasFailed(mt.Partition(int32(i))) || p.Epoch != local.Partitions[i].LeaderEpoch {
				return true
			}
		}
		return false
	})
	return EditTopics(t.Image, t.Mirror, checked, func(mt *metadata.MirrorTopic) {
		mt.Adopted.Checked, mt.Adopted.DivergencePoints = true, nil
	})
}
