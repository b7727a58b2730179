package state

import (
	"cmp"
	"slices"
)

func (s *State) deleteVersion(subject string, version int32, permanent bool) (ChangePlan, error) {
	versions := s.versions(subject, permanent || version != LatestVersion)
	e := find(versions, version)
	switch {
	case len(versions) == 0:
		return ChangePlan{}, noSubject(subject)
	case e == nil:
		return ChangePlan{}, noVersion(subject, version)
	case permanent && !e.deleted.Load():
		return ChangePlan{}, Errorf(CodeVersionNotDeleted,
			"Version %d of subject '%s' must be soft deleted before it can be permanently deleted", e.version, subject)
	case !permanent && e.deleted.Load():
		return ChangePlan{}, Errorf(CodeVersionDeleted,
			"Version %d of subject '%s' was soft deleted; set permanent=true to delete it permanently", e.version, subject)
	}
	gone := []*entry{e}
	d := ChangePlan{Result: ChangeResult{Versions: versionNumbers(gone)}}
	if permanent {
		d.Records = s.hardDeleteRecords(gone, len(versions) == 1)
	} else {
		d.Records = s.softDeleteRecords(e, true)
	}
	return d, cmp.Or(s.checkWritable(subject), s.checkUnreferenced(gone, permanent))
}

func (s *State) deleteSubject(subject string, permanent bool) (ChangePlan, error) {
	all := s.versions(subject, true)
	live := visibleVersions(all, false)
	switch {
	case len(all) == 0:
		return ChangePlan{}, noSubject(subject)
	case permanent && len(live) > 0:
		return ChangePlan{}, Errorf(CodeSubjectNotDeleted,
			"Subject '%s' must be soft deleted before it can be permanently deleted", subject)
	case permanent:
		d := ChangePlan{s.hardDeleteRecords(all, true), ChangeResult{Versions: versionNumbers(all)}}
		return d, cmp.Or(s.checkWritable(subject), s.checkUnreferenced(all, true))
	case len(live) == 0:
		return ChangePlan{}, Errorf(CodeSubjectDeleted, "Subject '%s' was soft deleted; set permanent=true to delete "+
			"it permanently", subject)
	}
	// Compaction will drop the subject's earlier DELETE_SUBJECT record, so the new record must
	// replace it: it also covers the versions that are already deleted. Versions that a
	// CLEAR_SUBJECT record hides get tombstones.
	d := ChangePlan{Result: ChangeResult{Versions: versionNumbers(live)}}
	if len(get(s, s.mu.cleared, subject)) > 0 {
		d.Records = append([]Record{s.highestIDsRecord()}, s.clearedTombstones(subject)...)
	}
	mark := subjectValue{Subject: subject, Version: find(all, LatestVersion).version}
	d.Records = append(d.Records, subjectRecord(keyDeleteSubject, mark, ""))
	return d, cmp.Or(s.checkWritable(subject), s.checkUnreferenced(live, false))
}

// checkUnreferenced rejects the deletion of versions that other schemas still reference. A
// soft-deleted schema is still served, so its references block a permanent deletion.
func (s *State) checkUnreferenced(gone []*entry, permanent bool) error {
	for _, e := range gone {
		referrers := filter(visibleVersions(get(s, s.mu.referrers, e.key()), permanent), func(r *entry) bool {
			return find(gone, r.version) != r
		})
		if len(referrers) > 0 {
			return Errorf(CodeReferenced, "Version %d of subject '%s' is referenced by schema %d; delete that schema first",
				e.version, e.subject, slices.MinFunc(referrers, byName).id)
		}
	}
	return nil
}

// hardDeleteRecords returns the records that permanently remove versions of one subject. If last is
// set, they also remove the subject's settings.
func (s *State) hardDeleteRecords(gone []*entry, last bool) []Record {
	records := []Record{s.highestIDsRecord()}
	for _, e := range gone {
		records = append(records, s.tombstones(e.key())...)
	}
	records = append(records, s.rewriteConflicts(gone)...)
	for _, keyType := range []string{keyConfig, keyMode} {
		if _, ok := s.setting(keyType, gone[0].subject); ok && last {
			records = append(records, s.tombstones(key{Type: keyType, Subject: gone[0].subject})...)
		}
	}
	return records
}

// highestIDsRecord returns the record that stores the highest schema ids, so that no id is reused
// after compaction.
func (s *State) highestIDsRecord() Record {
	return s.SkipIDs(0)[0]
}

func (s *State) clearedTombstones(subject string) []Record {
	var records []Record
	for _, version := range slices.Sorted(slices.Values(get(s, s.mu.cleared, subject))) {
		records = append(records, s.tombstones(key{Type: keySchema, Subject: subject, Version: version})...)
	}
	return records
}

// tombstones returns a tombstone for each byte encoding in which a key occurs in the topic.
// Compaction would keep an encoding without a tombstone, and its value would reappear at the next
// startup.
func (s *State) tombstones(k key) []Record {
	records := []Record{{Key: k.bytes()}}
	for _, encoding := range get(s, s.mu.keyEncodings, k) {
		records = append(records, Record{Key: []byte(encoding)})
	}
	return records
}

// softDeleteRecords returns the records that soft-delete a version, or that undo its soft deletion.
func (s *State) softDeleteRecords(e *entry, deleted bool) []Record {
	v := e.toVersion()
	v.Deleted = deleted
	return append([]Record{v.record(e.principal)}, s.rewriteConflicts([]*entry{e})...)
}

// rewriteConflicts returns the records to append after versions of one subject are rewritten or
// removed. A different schema may have the same id as one of those versions. That schema could now
// become the first with the id in the log, and so take over the id. The records prevent that by
// rewriting it at the end of the log.
func (s *State) rewriteConflicts(changed []*entry) []Record {
	var records []Record
	for _, e := range changed {
		all := get(s, s.mu.ids, e.schemaID())
		for _, conflicting := range all {
			if conflicting.guid != all[0].guid && find(changed, conflicting.version) != conflicting {
				records = append(records, s.tombstones(conflicting.key())...)
				records = append(records, conflicting.toVersion().record(conflicting.principal))
			}
		}
	}
	return records
}
