package console

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/console/records"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/security/acl"
)

const (
	skipTab          = "Skip a record"
	unknownIsolation = "not known"
)

func (v *request) maySkip(g clusterview.Group) bool {
	return g.Type != groupops.TypeShare && v.may(acl.Read, acl.Group, g.ID)
}

func skipURL(group string, at ops.TopicPartition) string {
	return fmt.Sprint(urlByID("/group/skip", group), "&topic=", url.QueryEscape(at.Topic), "&partition=", at.Partition)
}

// skipPage shows the record that a group reads next in a partition, and skips it.
func skipPage(v *request, detail *clusterview.GroupDetail) error {
	g, _ := v.withVisibleTopics(detail.Group)
	if err := v.require(acl.Read, acl.Group, g.ID); err != nil {
		return err
	}
	var topics []string
	for _, t := range g.Topics {
		topics = append(topics, t.Topic)
	}
	levels := []string{unknownIsolation, string(groupops.ReadCommitted), string(groupops.ReadUncommitted)}
	v.addQueryForm("Preview", nameField, page.Field{Name: "topic", Label: "Topic", Options: topics},
		page.Field{Name: "partition", Label: "Partition"},
		page.Field{Name: "level", Label: "Consumer isolation.level", Options: levels})
	if v.param("topic") == "" {
		v.SetHeadline(page.ToneInfo, "Select the partition on which the group is stuck. The preview shows the next record that "+
			"the group will read from it.")
		return nil
	}
	r, err := newSkipReader(v)
	if err != nil {
		return err
	}
	level := groupops.IsolationLevel(v.param("level"))
	if level == unknownIsolation {
		level = ""
	}
	at := ops.TopicPartition{Topic: r.Name, Partition: r.OnlyPartition}
	skip, err := groupops.PlanRecordSkip(v.ctx, v.ops(), g.ID, at, level, r.next)
	if err != nil {
		return toHTTPError(err)
	}
	setSkipHeadline(v, skip)
	noteMembers(v, g)
	skipForm(v, r.Reader.Topic, skip, v.wantsLive(g, liveSkip))
	if v.redirect != "" || v.ExportFormat() != "" {
		return nil
	}
	return r.show(skip.Record)
}

func setSkipHeadline(v *request, s groupops.RecordSkip) {
	details := []string{
		"The record remains in the topic, and other groups can still consume it.",
		"If the consumers commit offsets in batches, they may be failing on a later record. Check that this offset " +
			"matches the error in the consumers' logs.",
	}
	if s.Record > s.Committed {
		details = append(details, fmt.Sprintf("The offsets from %d up to this record contain only transaction "+
			"markers, aborted records or gaps, which consumers do not receive.", s.Committed))
	}
	v.SetHeadline(page.ToneInfo, fmt.Sprintf("The group will skip the record at offset %d in partition %d of %s.",
		s.Record, s.Partition, s.Topic), details...)
	v.AddTile("Committed", page.ID(s.Committed))
	v.AddTile("Record to skip", page.ID(s.Record))
	v.AddTile("New offset", page.ID(s.TargetOffset()))
}

func skipForm(v *request, t *metadata.Topic, s groupops.RecordSkip, live bool) {
	f := page.Form{
		Title: "Skip this record", Danger: true,
		Help: "First stop any consumers that assign partitions manually, because they do not appear as group members.",
	}
	change := s.Change(v.ops(), live)
	if live && !v.prepareLiveForm(&f, liveSkip, change) {
		return
	}
	v.addPlannedAction(f, fmt.Sprintln(t.ID, s.Partition, s.Committed, s.Record), func() (ops.Change, error) {
		v.redirect = urlByID("/group", s.Group)
		v.setSuccessMessage("The record at offset %d in partition %d of %s was skipped. The group continues at offset %d.",
			s.Record, s.Partition, s.Topic, s.TargetOffset())
		if live {
			return v.withRejoinWait(s.Group, change), nil
		}
		return change, nil
	})
}

// skipReader reads the partition that the page's parameters name.
type skipReader struct {
	recordBrowser
	found map[int64]*records.Record
}

func newSkipReader(v *request) (r skipReader, err error) {
	name := v.param("topic")
	if err := v.require(acl.Read, acl.Topic, name); err != nil {
		return r, err
	}
	t, ok := v.Image().Topic(name)
	if !ok {
		return r, httpErrorf(http.StatusNotFound, "Topic %q does not exist.", name)
	}
	// Do not use newRecordBrowser: a filter in the URL must not select a later record.
	r = skipReader{
		found: map[int64]*records.Record{},
		v:     v, codec: newCodec(v), filter: &recordops.Filter{}, Reader: records.Reader{Topic: t, Client: v.client},
	}
	if r.OnlyPartition, err = parsePartition(t, v.param("partition")); err == nil && r.OnlyPartition < 0 {
		err = invalid("Partition: a number is required.")
	}
	return r, err
}

// next implements groupops.NextRecordFinder.
func (r skipReader) next(from int64, level groupops.IsolationLevel) (int64, error) {
	r.ReadCommitted = level == groupops.ReadCommitted
	bounds, err := r.OffsetRanges(r.v.ctx)
	if err != nil {
		return -1, err
	}
	log := bounds[r.OnlyPartition]
	if from < log.From {
		return -1, httpErrorf(http.StatusConflict, "The group's committed offset %d is out of range: the log start "+
			"offset is %d. Use Reset offsets instead.", from, log.From)
	}
	found, rest, err := r.scan(records.Cursor{r.OnlyPartition: {From: from, To: log.To}}, scanLimits{records: 1, time: scanTime})
	switch {
	case len(found) > 0:
		r.found[found[0].Offset] = found[0]
		return found[0].Offset, nil
	case err == nil && len(rest) > 0:
		return -1, errors.New("timed out searching for the group's next record")
	}
	return -1, err
}

// show adds a record that next has found, unless the console hides records.
func (r skipReader) show(offset int64) error {
	if err := r.v.requireRecordAccess(r.Reader.Topic); err != nil {
		r.v.AddNote(page.ToneInfo, err.Error())
		return nil
	}
	record := r.found[offset]
	r.style.Whole = true
	return r.style.FormatRecord(record, r.codec.DecodeLazily(r.v.ctx, &record.Record)).AddToPage(r.v.Page)
}
